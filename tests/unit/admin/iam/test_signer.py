"""``keystead signer`` and the registration of what it prints, without a running service."""

import json
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import pytest

from keystead.cli.app import run_cli
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.primitives.client_key_derivation import derive_public_key
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.identity_trail import initialize_authentication


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory after a first start."""
    initialize_authentication(tmp_path, AccountId("123456789012"))
    return tmp_path


def run_for_json(capsys: pytest.CaptureFixture[str], *arguments: str) -> Any:
    """Return the JSON that a command prints."""
    capsys.readouterr()
    assert run_cli([*arguments, "--json"]) == ExitStatus.DONE
    return json.loads(capsys.readouterr().out)


def test_a_signer_needs_no_service(capsys: pytest.CaptureFixture[str]) -> None:
    """Clients can load what it prints, and its public half has the key that they sign with."""
    made = run_for_json(capsys, "signer", "--data", "/nowhere")
    public = derive_public_key(made["AccessKeyId"], made["SecretAccessKey"].encode())
    assert made["Version"] == 1
    assert made["PublicHalf"] == f"{made['AccessKeyId']}:{b64encode(public).decode()}"
    assert made["SignedWith"] == sha256(public).hex()


def test_only_the_public_key_reaches_the_identity_store(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Whether its owner is at the host, or an operator registers it."""
    here = run_for_json(capsys, "signer", "--register", "root", "--data", str(data))
    run_cli(["principal", "put", "user/alice", "--data", str(data)])
    elsewhere = run_for_json(capsys, "signer")
    added = run_for_json(
        capsys, "principal", "key", "user/alice", "--public", elsewhere["PublicHalf"], "--data", str(data)
    )
    assert added == {"registered": elsewhere["AccessKeyId"], "changed": True}
    root, alice = run_for_json(capsys, "principal", "list", "--data", str(data))
    assert root["signers"] == {here["AccessKeyId"]: here["SignedWith"]}
    assert alice["signers"] == {elsewhere["AccessKeyId"]: elsewhere["SignedWith"]}
    stored = repr(CredentialStore(HostDisk(data / "authentication"), SystemRandomness()).current)
    assert here["SecretAccessKey"] not in stored


def test_registering_a_key_revokes_its_earlier_sessions(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It may have been registered and revoked before."""
    key_id = run_for_json(capsys, "signer", "--register", "root", "--data", str(data))["AccessKeyId"]
    stored = CredentialStore(HostDisk(data / "authentication"), SystemRandomness()).current
    assert [entry.name for entry in stored.ended] == [key_id]


def test_an_access_key_is_registered_once(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """For one principal. Anything but a public half is refused."""
    half = run_for_json(capsys, "signer", "--register", "root", "--data", str(data))["PublicHalf"]
    run_cli(["principal", "put", "user/alice", "--data", str(data)])
    register = ["principal", "key", "user/alice", "--data", str(data), "--public"]
    assert run_cli([*register, half]) == ExitStatus.REFUSED
    name, _, encoded = half.partition(":")
    off_curve = bytearray(b64decode(encoded))
    off_curve[-1] ^= 1
    for wrong in (name, encoded, f"ASIA{half[4:]}", half[:-4], f"{name}:{b64encode(off_curve).decode()}"):
        assert run_cli([*register, wrong]) == ExitStatus.USAGE
