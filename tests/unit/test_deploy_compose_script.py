"""What ``deploy/container/keystead`` gives to Compose. Like Compose, the stand-in takes all of its input."""

import base64
import shlex
import subprocess

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs12

from tests.acceptance.service import REPOSITORY
from tests.unit.interfaces.commands import COMMANDS_BY_PATH

SCRIPT = REPOSITORY / "deploy/container/keystead"
INPUT = b"the next line of a loop\n"


@pytest.fixture
def run_script(tmp_path):
    """Return a function that runs the script, and returns the input that is left for the next command."""
    (tmp_path / "docker").write_text(
        f'#!/bin/sh\ncd {tmp_path}\necho "$KEYSTEAD_INIT_LOG_DRIVER" > driver\necho "$@" > words\ncat > /dev/null\n'
    )
    (tmp_path / "docker").chmod(0o755)

    def run(arguments):
        shell = ["bash", "-ec", f"{shlex.quote(str(SCRIPT))} {arguments}; cat"]
        return subprocess.check_output(shell, input=INPUT, cwd=tmp_path, env={"PATH": f"{tmp_path}:/usr/bin:/bin"})

    return run


@pytest.mark.parametrize(
    "arguments",
    [
        "",
        "principal revoke AKIAEXAMPLE",
        "key create encrypt",
        "help encrypt",
        "encrypt --help",
        "encrypt report --key orders",
        "encrypt --key=orders report -o -",
        "encrypt -korders report --output=-",
        "encrypt --key orders -- --odd-name",
        "decrypt -o - report.enc",
        "key public orders --new-flag -o -",
        "key reinstate orders --sealed-key sealed",
    ],
)
def test_a_command_that_reads_no_input_leaves_it_to_the_next(run_script, arguments):
    assert run_script(arguments) == INPUT


@pytest.mark.parametrize(
    "arguments",
    [
        "decrypt",
        "encrypt --key orders --context a=b -o report.enc",
        "encrypt -k orders --force -",
        "sign - --key releases -o signature",
        "host trust add --kmip -",
        "domain install /dev/stdin",
        "domain request --sign-with=/dev/stdin --yes add-operator",
        "recovery make medium --passphrase-file /dev/fd/0",
    ],
)
def test_a_command_that_reads_its_input_gets_it(run_script, tmp_path, arguments):
    assert run_script(arguments) == b""
    assert "/dev/fd:" not in (tmp_path / "words").read_text()


def encode_keys(encryption):
    key = ec.generate_private_key(ec.SECP256R1())
    pem, der = (key.private_bytes(form, PrivateFormat.PKCS8, encryption) for form in (Encoding.PEM, Encoding.DER))
    traditional = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, encryption)
    files = [pem, der, traditional, pem.decode().encode("utf-16"), base64.b64encode(pem), der.hex().encode()]
    if not isinstance(encryption, serialization.NoEncryption):
        files.append(pkcs12.serialize_key_and_certificates(None, key, None, None, encryption))
    return files


@pytest.mark.parametrize("command", ["key import orders --yes key", "key reinstate orders --private-key key"])
@pytest.mark.parametrize("passphrase", [b"", b"secret"])
def test_a_passphrase_is_taken_only_for_an_encrypted_key(run_script, tmp_path, command, passphrase):
    encryption = serialization.BestAvailableEncryption(passphrase) if passphrase else serialization.NoEncryption()
    for content in encode_keys(encryption):
        (tmp_path / "key").write_bytes(content)
        assert run_script(command) == (b"" if passphrase else INPUT)


@pytest.mark.parametrize("command", ["encrypt", "decrypt", "key import"])
def test_the_script_knows_which_options_take_no_value(run_script, command):
    """It would take the path after another one for its value."""
    options = COMMANDS_BY_PATH[tuple(command.split())].params
    for flag in (name for option in options if getattr(option, "is_flag", False) for name in option.opts):
        if command == "key import":
            assert run_script(f"{command} orders {flag} unreadable-key") == b"", flag
        else:
            assert run_script(f"{command} {flag} file") == INPUT, flag


@pytest.mark.parametrize("arguments", ["decrypt report.enc", "init"])
def test_no_output_reaches_dockers_log(run_script, tmp_path, arguments):
    run_script(arguments)
    assert (tmp_path / "driver").read_text() == "none\n"


@pytest.mark.parametrize(("init_status", "steps"), [(0, 3), (6, 2), (3, 1)])
def test_init_with_start_also_starts_the_services_and_finishes_a_restore(tmp_path, init_status, steps):
    (tmp_path / "docker").write_text(
        f'#!/bin/sh\necho "$@" >> {tmp_path}/words\ncase "$*" in *" init init "*) exit {init_status};; esac\n'
    )
    (tmp_path / "docker").chmod(0o755)
    command = [SCRIPT, "init", "--start", "--recovery-key", "my key", "--take-over"]
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    finished = subprocess.run(command, stdin=subprocess.DEVNULL, cwd=tmp_path, env=environment, check=False)
    assert finished.returncode == init_status
    expected = [
        "init --recovery-key my key --take-over",
        "compose up --detach --wait",
        "restore --finish --recovery-key my key",
    ]
    lines = (tmp_path / "words").read_text().splitlines()
    assert [line.split(" init ", 1)[-1] for line in lines] == expected[:steps]
