"""The client commands in a Python for Windows, under Wine, against an installation with TLS."""

import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import REPOSITORY, run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate
from tests.programs import require_program

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1_200), pytest.mark.xdist_group("wine")]

PYTHON_VERSION = (REPOSITORY / ".python-version").read_text().strip()
LINUX_PACKAGES = {"asyncpg", "httptools", "uvloop"}
CONTENT = b"line\r\nline\n\x1a" + bytes(range(256))


def read_lock(name: str) -> dict[str, str]:
    """Return each package's lines, with their hashes."""
    text = (REPOSITORY / f"requirements/{name}.lock").read_text().replace("\\\n", "")
    return {line.partition("==")[0]: re.sub(r";.*?(?=--hash)", "", line) for line in text.splitlines()}


def install_python(directory: Path) -> None:
    conda = [sys.executable, "-m", "tools.install_conda_packages", "--platform=win-64", "--replace", directory]
    subprocess.run([*conda, f"python={PYTHON_VERSION}"], cwd=REPOSITORY, check=True)
    # Wine 8 lacks a function that this optional module calls, and the library from which Rust gets random bytes.
    (directory / "DLLs/_wmi.pyd").unlink()
    (directory / "random.def").write_text(
        "LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n"
    )
    link = ["ld", "-m", "i386pep", "--shared", "-e", "0", "-o", "bcryptprimitives.dll", "random.def"]
    subprocess.run(link, cwd=directory, check=True)


def install_client(packages: Path) -> None:
    pins = [line for name, line in read_lock("run").items() if name not in LINUX_PACKAGES]
    (packages / "pins.txt").write_text("\n".join([*pins, read_lock("dev")["colorama"]]))
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--target", packages]
    platform = ["--platform=win_amd64", f"--python-version={PYTHON_VERSION}"]
    subprocess.run([*pip, *platform, "--requirement", packages / "pins.txt"], check=True)
    shutil.copytree(REPOSITORY / "src/keystead", packages / "keystead", ignore=shutil.ignore_patterns("__pycache__"))


class Windows:
    """A Wine prefix with Python and the client."""

    def __init__(self, directory: Path) -> None:
        self.python = directory / "python/python.exe"
        self.folder = directory / "José Núñez"
        self.folder.mkdir()
        self.environment = {
            "PATH": os.defpath,
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml,winedbg.exe,winemenubuilder.exe=",  # no downloads and no dialogs
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def manage(self, *command: str) -> None:
        subprocess.run(command, env=self.environment, stdin=subprocess.DEVNULL, check=True)

    def run(self, line: str, typed: bytes = b"", status: ExitStatus = ExitStatus.DONE) -> bytes:
        """Return the standard output of a command that succeeds, or the standard error of one that fails."""
        command = ["wine", self.python, "-m", "keystead", *shlex.split(line)]
        ended = subprocess.run(
            command, cwd=self.folder, env=self.environment, input=typed, capture_output=True, check=False
        )
        assert ended.returncode == status, ended.stderr.decode(errors="replace")
        assert b"warning" not in ended.stderr
        return ended.stderr if status else ended.stdout


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Windows]:
    require_program("wine", "wine")
    directory = tmp_path_factory.mktemp("wine")
    windows = Windows(directory)
    install_python(windows.python.parent)
    install_client(windows.python.parent / "Lib/site-packages")
    (directory / ".wine").mkdir()
    windows.manage("wineserver", "--persistent=600")  # otherwise each command would start Wine's services again
    try:
        windows.manage("wine", "winecfg", "-v", "win10")
        yield windows
    finally:
        windows.manage("wineserver", "--kill")  # only the server of this prefix


@pytest.fixture(scope="module")
def windows(booted: Windows, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Windows]:
    """Has imported a profile, and created the key ``files``."""
    directory = tmp_path_factory.mktemp("host")
    certificate, key = create_localhost_certificate(directory, x509.IPAddress(ip_address("127.0.0.1")))
    with running_keystead(directory / "data", "--tls-cert", str(certificate), "--tls-key", str(key)) as service:
        grant = ("access", "grant", "dana", "--job", "admin", "--data", str(service.data))
        granted = run_keystead_command(*grant, "--ca-bundle", str(certificate), cwd=booted.folder)
        assert granted.returncode == 0, granted.stderr
        booted.run("access import dana.profile")
        booted.environment["AWS_PROFILE"] = "dana"
        booted.run("key create files --description 契約")
        yield booted


def test_binary_data_passes_through_files_pipes_and_the_null_device(windows: Windows) -> None:
    file = windows.folder / "契約"
    file.write_bytes(CONTENT)
    windows.run("encrypt --key files 契約 -o 契約 --force")
    assert windows.run("decrypt", file.read_bytes()) == CONTENT
    windows.run("decrypt 契約 -o NUL")
    windows.run("decrypt -o nul", file.read_bytes()[:-1], ExitStatus.FAILED)


def test_reencrypt_expands_wildcards_and_keeps_access_lists(windows: Windows) -> None:
    message = windows.run("encrypt --key files", CONTENT)
    modes = {"private.enc": 0o600, "public.enc": 0o644}  # Wine stores an access list as a mode
    for name, mode in modes.items():
        (windows.folder / name).write_bytes(message)
        (windows.folder / name).chmod(mode)
    assert [entry["file"] for entry in json.loads(windows.run("reencrypt *.enc --json"))] == list(modes)
    # Only the entry for Everyone has bits of its own there.
    assert [name for name in modes if (windows.folder / name).stat().st_mode & stat.S_IROTH] == ["public.enc"]
    assert b"public.enc" in windows.run("inspect *.enc")
    assert b"use --output-dir" in windows.run("decrypt .", status=ExitStatus.USAGE)


def test_a_file_is_signed_and_verified(windows: Windows) -> None:
    (windows.folder / "release").write_bytes(CONTENT)
    windows.run("key create signing --spec ECC_NIST_P256 --usage SIGN_VERIFY")
    windows.run("sign --key signing release")
    windows.run("verify --key signing release")


def test_a_key_is_suspended_and_reinstated(windows: Windows) -> None:
    windows.run("key allow files suspend")
    windows.run("key suspend files --sealed-key sealed --yes")
    windows.run("key reinstate files --sealed-key sealed")
    assert json.loads(windows.run("key show files --json"))["description"] == "契約"


def test_a_server_command_says_that_it_needs_linux(windows: Windows) -> None:
    assert b"needs Linux" in windows.run("up", status=ExitStatus.USAGE)
