"""Commands accept a key or a principal in each form in which Keystead shows it."""

import json
import uuid
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.acceptance.service import Service

pytestmark = pytest.mark.slow


@pytest.fixture
def run(service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd):
    """Return a function that runs a command on the host, and returns all that it prints."""
    for name, value in {**service.environment, "KEYSTEAD_DATA": str(service.data), "HOME": str(tmp_path)}.items():
        monkeypatch.setenv(name, value)

    def run(line: str, status: ExitStatus = ExitStatus.DONE) -> str:
        monkeypatch.chdir(tmp_path)  # some commands enter the data directory
        actual = run_cli(line.split())
        printed = capfd.readouterr()
        assert actual == status, printed.err
        return printed.out + printed.err

    return run


@pytest.fixture
def name() -> str:
    return f"named-{uuid.uuid4().hex}"


def test_a_key_is_found_by_its_name_alias_id_and_arn(run, name: str, tmp_path: Path) -> None:
    arn = run(f"key create {name}").split()[0]
    statement = {"Effect": "Allow", "Principal": "*", "Action": "kms:Decrypt", "Resource": arn}
    (tmp_path / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    for key in (name, f"alias/{name}", arn.rpartition("/")[2], arn):
        assert name in run(f"key list {key}")
        run(f"policy explain policy --principal root --action kms:Decrypt --key {key}")
        assert f"not damaged: {key}" in run(f"domain request discard-damaged {key}")
    assert "no key matches" in run("key list alias/misspelled")


def test_shredding_and_an_early_receipt_name_the_next_command(run, name: str) -> None:
    arn = run(f"key create {name}").split()[0]
    key_id = arn.rpartition("/")[2]
    assert f"key {key_id}, which is not shredded" in run(f"shred receipt {name}", ExitStatus.REFUSED)
    run(f"key allow {name} shred")
    assert "keystead shred finish" in run(f"key shred {name} --yes")
    for key in (arn, key_id):
        assert "keystead shred finish" in run(f"shred receipt {key}", ExitStatus.REFUSED)
    assert "keystead audit show --operation Keystead.ShredKey" in run(f"shred receipt {name}", ExitStatus.NOT_FOUND)
    assert key_id in run("audit show --operation Keystead.ShredKey")
