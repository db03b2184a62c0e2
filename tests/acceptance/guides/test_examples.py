"""The programs in ``examples`` work as their README says. ``test_move_from_aws.py`` runs the migration."""

import select
import shutil
import socket
from pathlib import Path

import pytest

from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.guides.transcripts import (
    read_transcript_steps,
    run_in_one_shell,
    run_transcript,
    start_as_declared,
)
from tests.acceptance.service import REPOSITORY
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

PAGE = "examples/README.md"
EARLY_PLUGIN = """
import os, boto3
client = boto3.client("kms", "us-east-1", aws_access_key_id="own", aws_secret_access_key="own")
os.environ["AWS_PROFILE"] = "missing"
"""
APPLICATION_TESTS = """
import os, pathlib, boto3, pytest, early_plugin
client = boto3.client("kms")

def test_a_client_from_the_import_needs_no_fixture(worker_id):
    assert client.meta.endpoint_url != os.environ["OWN"]
    client.create_key()
    boto3.client("sts").get_caller_identity()
    pathlib.Path(f"{worker_id}.used").write_text(os.environ["KEYSTEAD_DATA"])

def test_other_emulators_stay(keystead):
    assert {boto3.client(name).meta.endpoint_url for name in ("s3", "iam", "sqs")} == {os.environ["OWN"]}

def test_other_key_services_are_refused():
    for other in (early_plugin.client, boto3.client("kms", endpoint_url=os.environ["OWN"])):
        with pytest.raises(pytest.fail.Exception, match="would reach"):
            other.create_key()
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copytree(REPOSITORY / "examples", tmp_path / "examples")
    return tmp_path


def test_a_tenant_is_erased_with_a_receipt_and_another_keeps_its_data(folder: Path) -> None:
    program = "python examples/tenants.py"
    steps = read_transcript_steps(PAGE)
    erasure = next(index for index, (command, _) in enumerate(steps) if " erase " in command)
    before = [
        (f"{program} sign-up other; echo kept | {program} encrypt other > other.enc; {program} sign-up other", []),
        (f"{program} decrypt other < order.enc || echo refused", ["refused"]),
        (f"{program} erase acme || echo refused", ["refused"]),
    ]
    after = [("keystead decrypt order.enc || echo erased", ["erased"]), ("keystead decrypt other.enc", ["kept"])]
    with start_as_declared(PAGE, folder) as service:
        service.stop()
    remove_delay_before_retirement(service.data)
    with start_as_declared(PAGE, folder) as service:
        DomainOperator(service).set_min_retirement_time(0)
        run_transcript([*steps[:erasure], *before, steps[erasure], *after, *steps[erasure + 1 :]], folder)


def test_parallel_tests_reach_only_their_own_service_whatever_the_shell_has_set(folder: Path) -> None:
    (folder / "early_plugin.py").write_text(EARLY_PLUGIN)
    (folder / "examples/test_application.py").write_text(APPLICATION_TESTS)
    with socket.create_server(("127.0.0.1", 0)) as own_service:
        settings = [
            f"export OWN=http://127.0.0.1:{own_service.getsockname()[1]}",
            "export AWS_ENDPOINT_URL=$OWN AWS_ENDPOINT_URL_{KMS,S3,IAM}=$OWN AWS_SESSION_TOKEN=own KEYSTEAD_DATA=own",
            "export PYTEST_ADDOPTS='--dist each -o pythonpath=. -p early_plugin'",
        ]
        *_, printed = run_in_one_shell([*settings, *pages.read_commands(PAGE, "Tests")], folder)
        assert select.select([own_service], [], [], 0)[0] == []
    assert "10 passed" in printed[-1]
    directories = {Path(file.read_text()) for file in folder.glob("*.used")}
    assert len(directories) == 2
    assert not any(directory.exists() for directory in (*directories, folder / "own"))
