"""Signing a request with every kind of operator key, on a machine with only copied documents."""

import json
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from keystead.admin.domain import files
from keystead.admin.domain.signing import sign_with_key_file, sign_with_ssh_keygen
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import CODEC, SSHSIG_NAMESPACE
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Operator, Permission
from keystead.core.domain.succession import verify_change_request
from keystead.errors import SignatureError
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.primitives.openssh import OperatorKey
from tests.questions import find_repetition
from tests.simulators.parties import Parties, Person, make_quorum_rule

PASSPHRASE = "an example"
NAMES = ("ada", "ben", "cy")


def run_ssh_keygen(*arguments: str, **environment: str) -> None:
    """Run the real ssh-keygen."""
    subprocess.run(["ssh-keygen", "-q", *arguments], check=True, env=os.environ | environment)


def run_keystead(*arguments: object) -> int:
    """Run a command."""
    return run_cli([str(one) for one in arguments])


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with a key for each operator, created by ssh-keygen."""
    folder = tmp_path_factory.mktemp("keys")
    for name in NAMES:
        run_ssh_keygen("-t", "ed25519", "-N", "", "-C", name, "-f", str(folder / name))
    return folder


@pytest.fixture
def parties(keys: Path) -> Parties:
    """Return a domain that needs two of three signatures."""
    people = []
    for name in NAMES:
        key = OperatorKey.load((keys / name).read_bytes(), name)
        people.append(Person(key, Operator.from_public_key(name, key.public_key, frozenset({Permission.GOVERN}))))
    return Parties(people, ("module-1",), QuorumRules(make_quorum_rule(2, *people)))


@pytest.fixture
def copied_domain_options(parties: Parties, tmp_path: Path) -> list[object]:
    """Return the options for the copied documents."""
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    return ["--domain-directory", tmp_path / "domain", "--domain", parties.state.domain.hex()]


@pytest.fixture
def request_file(copied_domain_options: list[object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a request to add a domain key."""
    monkeypatch.chdir(tmp_path)
    path = tmp_path / "one.request"
    assert run_keystead("domain", "request", *copied_domain_options, "--output", path, "add-domain-key") == 0
    return path


@pytest.fixture
def agent(keys: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Run a real ssh-agent with Ben's key."""
    address = str(tmp_path / "agent")
    running = subprocess.Popen(["ssh-agent", "-D", "-a", address], stdout=subprocess.PIPE)
    assert running.stdout is not None
    running.stdout.readline()
    monkeypatch.setenv("SSH_AUTH_SOCK", address)
    subprocess.run(["ssh-add", "-q", str(keys / "ben")], check=True)
    yield
    running.terminate()
    running.communicate()


@pytest.mark.usefixtures("agent")
def test_signatures_made_in_different_ways_count_toward_one_quorum(
    request_file: Path, keys: Path, parties: Parties, copied_domain_options: list[object]
) -> None:
    """A key file, ssh-agent and ssh-keygen sign the same bytes, and all signatures are accepted."""
    folder = request_file.parent
    by_file, by_agent, by_keygen = folder / "a.sig", folder / "b.sig", folder / "one.request.sig"
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", keys / "ada", "-o", by_file) == 0
    assert run_keystead("operator", "sign", "--yes", request_file, "--agent", keys / "ben.pub", "-o", by_agent) == 0
    run_ssh_keygen("-Y", "sign", "-n", SSHSIG_NAMESPACE, "-f", str(keys / "cy"), str(request_file))
    for number, pair in enumerate(((by_file, by_agent), (by_agent, by_keygen), (by_file, by_keygen))):
        target = folder / f"{number}.approved"
        assert run_keystead("operator", "gather", request_file, *pair, *copied_domain_options, "-o", target) == 0
        verify_change_request(parties.state, parties.hash, files.read_approved_request(target), None)


def test_an_incomplete_quorum_is_reported_with_the_operators_who_can_still_sign(
    request_file: Path, keys: Path, copied_domain_options: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    """Two signatures of one operator count once."""
    signature = request_file.parent / "a.sig"
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", keys / "ada", "-o", signature) == 0
    assert (
        run_keystead("operator", "gather", request_file, signature, signature, *copied_domain_options)
        == ExitStatus.WAITING
    )
    told = capsys.readouterr().err
    assert "signed by ada" in told
    assert "no quorum yet" in told
    assert sorted(told.splitlines()[-1].rpartition(": ")[2].split(", ")) == ["ben", "cy"]


def test_programs_can_track_a_request_through_json_output(
    keys: Path,
    copied_domain_options: list[object],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The JSON output of each command has the files, the signers, and who can still sign."""

    def answered(*arguments: object) -> dict[str, object]:
        capsys.readouterr()
        run_keystead(*arguments, "--json")
        found: dict[str, object] = json.loads(capsys.readouterr().out)
        return found

    monkeypatch.chdir(tmp_path)
    capsys.readouterr()
    assert (
        run_keystead("domain", "request", *copied_domain_options, "--json", "--output", "one.request", "add-domain-key")
        == ExitStatus.DONE
    )
    written = json.loads(capsys.readouterr().out)
    assert (written["request"], written["changes"]["kind"]) == ("one.request", "add-domain-key")
    signed = answered("operator", "sign", "--yes", "one.request", "--key", keys / "ada", "-o", "a.sig")
    key = (keys / "ada.pub").read_text().split()[1]
    assert signed == {"signature": "a.sig", "signer": f"ssh-ed25519 {key}", "changes": None, "changed": True}
    waiting = answered("operator", "gather", "one.request", "a.sig", *copied_domain_options)
    assert (waiting["quorum"], waiting["signed_by"], waiting["approved"]) == (False, ["ada"], None)
    assert not (tmp_path / "one.request.approved").exists()
    answered("operator", "sign", "--yes", "one.request", "--key", keys / "ben", "-o", "b.sig")
    done = answered("operator", "gather", "one.request", "a.sig", "b.sig", *copied_domain_options)
    assert (done["quorum"], done["approved"]) == (True, "one.request.approved")


def test_signatures_by_unknown_keys_are_rejected(
    request_file: Path, tmp_path: Path, copied_domain_options: list[object]
) -> None:
    """As in a module, a signature with another key invalidates the request."""
    run_ssh_keygen("-t", "ed25519", "-N", "", "-f", str(tmp_path / "stranger"))
    signature = tmp_path / "s.sig"
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", tmp_path / "stranger", "-o", signature) == 0
    assert run_keystead("operator", "gather", request_file, signature, *copied_domain_options) == ExitStatus.REFUSED
    assert not request_file.with_name("one.request.approved").exists()


@pytest.mark.slow
def test_a_key_with_a_passphrase_signs_through_ssh_keygen(
    request_file: Path, keys: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ssh-keygen asks for the passphrase; a wrong one signs nothing."""
    key = tmp_path / "locked"
    key.write_bytes((keys / "ada").read_bytes())
    key.chmod(0o600)
    run_ssh_keygen("-p", "-P", "", "-N", PASSPHRASE, "-f", str(key))
    asking = tmp_path / "ask"
    asking.write_text('#!/bin/sh\necho "$EXAMPLE_PASSPHRASE"\n')
    asking.chmod(stat.S_IRWXU)
    monkeypatch.setenv("SSH_ASKPASS", str(asking))
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    monkeypatch.setenv("EXAMPLE_PASSPHRASE", "another")
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", key) == ExitStatus.UNREACHABLE
    monkeypatch.setenv("EXAMPLE_PASSPHRASE", PASSPHRASE)
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", key) == 0
    (signature,) = files.read_signatures([request_file.with_name("one.request.sig")])
    signed = OperatorKey.load((keys / "ada").read_bytes()).sign(SSHSIG_NAMESPACE, request_file.read_bytes())
    assert signature.signature == signed


def test_the_preview_is_decoded_from_the_signed_bytes(
    request_file: Path, copied_domain_options: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    """A changed request is another one, or invalid; terminal and JSON agree."""
    assert run_keystead("operator", "show", request_file, *copied_domain_options, "--json") == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["kind"], report["changes_version"]) == ("add-domain-key", 0)
    assert {one["title"] for one in report["sections"]} == {"domain keys"}
    request_file.write_bytes(request_file.read_bytes() + b"\x00")
    assert run_keystead("operator", "show", request_file, *copied_domain_options) == ExitStatus.REFUSED


@pytest.mark.parametrize(("field", "told"), [("domain", "another domain"), ("predecessor", "not for version 0")])
def test_a_request_is_shown_only_against_the_state_that_it_changes(
    request_file: Path, copied_domain_options: list[object], capsys: pytest.CaptureFixture[str], field: str, told: str
) -> None:
    """A difference to any other version would mislead the signer."""
    _, asked = files.read_request(request_file)
    request_file.write_bytes(CODEC.encode(msgspec.structs.replace(asked, **{field: b"x" * 32})))
    assert run_keystead("operator", "show", request_file, *copied_domain_options) == ExitStatus.REFUSED
    assert told in capsys.readouterr().err


def test_signing_shows_what_show_does(request_file, keys, copied_domain_options, capsys):
    sign = ("operator", "sign", request_file, "--key", keys / "ada", *copied_domain_options)
    capsys.readouterr()
    assert run_keystead("operator", "show", request_file, *copied_domain_options) == 0
    shown = capsys.readouterr().out
    assert run_keystead(*sign) == 0
    printed = capsys.readouterr()
    assert printed.out == shown
    assert "cannot show" not in printed.err
    assert run_keystead(*sign, "--json", "-o", "second.sig") == 0
    assert json.loads(capsys.readouterr().out)["changes"]["kind"] == "add-domain-key"


@pytest.mark.parametrize("has_strangers_directory", [False, True])
def test_signing_without_documents_needs_consent(request_file, keys, capsys, has_strangers_directory):
    if has_strangers_directory:
        Path("keystead-data/domain").mkdir(parents=True)
    capsys.readouterr()
    assert run_keystead("operator", "sign", request_file, "--key", keys / "ada") == ExitStatus.REFUSED
    assert not request_file.with_name("one.request.sig").exists()
    assert run_keystead(*find_repetition(capsys.readouterr().err)) == 0
    printed = capsys.readouterr()
    assert "cannot show what this request changes" in printed.err
    assert ("someone else's" in printed.err) == has_strangers_directory
    assert not printed.out


def test_a_request_that_does_not_fit_the_named_documents_is_not_signed(request_file, keys, copied_domain_options):
    _, asked = files.read_request(request_file)
    request_file.write_bytes(CODEC.encode(msgspec.structs.replace(asked, predecessor=b"x" * 32)))
    status = run_keystead("operator", "sign", request_file, "--key", keys / "ada", *copied_domain_options)
    assert status == ExitStatus.REFUSED
    assert not request_file.with_name("one.request.sig").exists()


def test_immediate_installation_needs_the_keys_of_a_whole_quorum(
    copied_domain_options: list[object], keys: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command says so before it contacts a module."""
    at_once = ["--sign-with", keys / "ada"]
    assert run_keystead("domain", "request", *copied_domain_options, *at_once, "add-domain-key") == ExitStatus.REFUSED
    assert "no quorum" in capsys.readouterr().err


def test_lowering_a_quorum_threshold_prints_a_warning(
    copied_domain_options: list[object],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A warning explains which power a change of rules gives away."""
    monkeypatch.chdir(tmp_path)
    rules = ["change-rules", "--constitutional", "1 of (ada, ben, cy)"]
    assert run_keystead("domain", "request", *copied_domain_options, "--output", "weaker.request", *rules) == 0
    assert "weaker quorum for changes without a rule of their own: 1 instead of 2" in capsys.readouterr().out
    same = ["change-rules", "--constitutional", "2 of (ada, ben)"]
    assert run_keystead("domain", "request", *copied_domain_options, "--output", "same.request", *same) == 0
    assert "weaker" not in capsys.readouterr().out


def test_a_missing_or_unusable_signing_key_is_reported(request_file: Path, keys: Path) -> None:
    """One key signs: a public key or a missing file is refused."""
    assert run_keystead("operator", "sign", "--yes", request_file) == ExitStatus.USAGE
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", keys / "ada.pub") == ExitStatus.REFUSED
    assert run_keystead("operator", "sign", "--yes", request_file, "--key", keys / "nobody") == ExitStatus.NOT_FOUND


@pytest.mark.parametrize(("file", "status"), [("ben.pub", ExitStatus.UNREACHABLE), ("ben", ExitStatus.REFUSED)])
def test_signing_with_an_agent_fails_without_a_usable_agent(
    request_file: Path, keys: Path, monkeypatch: pytest.MonkeyPatch, file: str, status: ExitStatus
) -> None:
    """Without an agent, the private key beside the public one is not used. A private key file is refused."""
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    assert run_keystead("operator", "sign", "--yes", request_file, "--agent", keys / file) == status
    assert not request_file.with_name("one.request.sig").exists()


def test_a_signature_of_another_message_from_ssh_keygen_is_refused(keys, monkeypatch):
    run = subprocess.run
    monkeypatch.setattr(subprocess, "run", lambda command, **options: run(command, **options | {"input": b"other"}))
    with pytest.raises(SignatureError):
        sign_with_ssh_keygen(keys / "ada", "keystead-test", b"message")


def test_ssh_keygen_signs_with_a_protected_key_that_was_saved_on_one_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key, prompt = tmp_path / "key", tmp_path / "prompt"
    run_ssh_keygen("-t", "ed25519", "-a", "1", "-N", PASSPHRASE, "-f", str(key))
    prompt.write_text(f"#!/bin/sh\necho {PASSPHRASE}\n")
    prompt.chmod(0o700)
    monkeypatch.setenv("SSH_ASKPASS", str(prompt))
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    expected = sign_with_key_file(key, b"request")
    key.write_text(key.read_text().replace("\n", " "))
    assert sign_with_key_file(key, b"request") == expected
