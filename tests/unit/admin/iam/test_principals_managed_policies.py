"""What the host's commands show of users whose policies were managed by the API of AWS IAM."""

import json
from pathlib import Path
from shutil import copytree
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.cli.app import run_cli
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId, key_arn
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.identity_trail import initialize_authentication

ACCOUNT = AccountId("123456789012")
KEY = key_arn("us-east-1", ACCOUNT, "00000000-0000-4000-8000-000000000001")


def make_managed_policy(name: str, *actions: str) -> ManagedPolicy:
    """Return a managed policy that allows these actions."""
    text = json.dumps({"Statement": {"Effect": "Allow", "Action": actions, "Resource": "*"}})
    return ManagedPolicy(f"arn:aws:iam::{ACCOUNT}:policy/{name}", f"ANPA{name}", (PolicyVersion(1, text, 1),), 1, 1)


SIGN, LIMIT = (
    make_managed_policy("sign", "kms:Sign", "kms:Sing"),
    make_managed_policy("limit", "kms:Sign", "kms:Verify"),
)
ADA = Identity(
    f"arn:aws:iam::{ACCOUNT}:user/ci/ada",
    "AIDAADA",
    boundary=LIMIT.arn,
    keys=(LongTermKey("AKIAOLD", b"", active=False),),
    created=1_700_000_000_000,
    managed=(SIGN.arn,),
)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory with a user who has managed policies alone."""
    initialize_authentication(tmp_path, ACCOUNT)
    credentials = CredentialStore(HostDisk(tmp_path / "authentication"), SystemRandomness())
    stored = credentials.current
    credentials.save_new_version(replace(stored, identities=(*stored.identities, ADA), policies=(SIGN, LIMIT)))
    return tmp_path


def get_last_listed_principal(data: Path, printed: pytest.CaptureFixture[str]) -> dict[str, Any]:
    """Return the last principal."""
    printed.readouterr()
    assert run_cli(["principal", "list", "--json", "--data", str(data)]) == ExitStatus.DONE
    found: dict[str, Any] = json.loads(printed.readouterr().out)[-1]
    return found


def test_the_principal_list_names_managed_policies(data: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """With what else the API sets."""
    found = get_last_listed_principal(data, capsys)
    assert (found["managed_policies"], found["boundary"], found["policies"]) == ([SIGN.arn], LIMIT.arn, [])
    assert (found["inactive_access_keys"], found["created"]) == (["AKIAOLD"], "2023-11-14T22:13:20Z")


def test_managed_policies_are_checked_and_explained_like_other_policies(
    data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A request shows their texts, and so do these commands."""
    assert run_cli(["principal", "check", "--data", str(data)]) == ExitStatus.WAITING
    assert capsys.readouterr().out == f"{ADA.arn}: no request needs the action kms:Sing\n"
    policy = data / "key.json"
    root = {"AWS": f"arn:aws:iam::{ACCOUNT}:root"}
    policy.write_text(
        json.dumps({"Statement": {"Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*"}})
    )
    explained = ["policy", "explain", str(policy), "--data", str(data), "--principal", "user/ci/ada", "--key", KEY]
    assert run_cli([*explained, "--action", "kms:Sign"]) == ExitStatus.DONE
    assert run_cli([*explained, "--action", "kms:Verify"]) != ExitStatus.DONE
    assert "no identity-based policy allows the kms:Verify action" in capsys.readouterr().out


def test_managed_policies_are_restored_with_older_principals(
    data: Path, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    """Otherwise users would have lost their permissions."""
    backup = tmp_path_factory.mktemp("backup")
    copytree(data / "authentication", backup / "authentication")
    credentials = CredentialStore(HostDisk(data / "authentication"), SystemRandomness())
    credentials.save_new_version(replace(credentials.current, identities=credentials.identities[:1], policies=()))
    assert run_cli(["principal", "reinstate", str(backup), "--yes", "--data", str(data)]) == ExitStatus.DONE
    assert get_last_listed_principal(data, capsys)["managed_policies"] == [SIGN.arn]
    assert CredentialStore(HostDisk(data / "authentication"), SystemRandomness()).current.policies == (SIGN, LIMIT)
