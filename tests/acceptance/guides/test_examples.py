"""The programs in ``examples`` and in the guide to tenants work. ``test_move_from_aws.py`` runs the migration."""

import re
import select
import shutil
import socket
from pathlib import Path

import pytest

from tests.acceptance.domain_operator import remove_delay_before_retirement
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
GUIDE = "docs/how-to/key-per-tenant.md"
PRODUCTION_OPTION = re.compile(r" (--output \S+|--via \S+|--key operator_key)")
"""What the guide says to leave out without a host."""
READ_CARD = """
import keystead_client, pathlib
blob = pathlib.Path("card.enc").read_bytes()
try:
    keystead_client.Tenants("tenant/").decrypt("acme", blob, context={"column": "card"})
except keystead_client.NoKeyError as error:
    print(type(error).__name__)
"""
EARLY_PLUGIN = """
import os, boto3
client = boto3.client("kms", "us-east-1", aws_access_key_id="own", aws_secret_access_key="own")
os.environ["AWS_PROFILE"] = "missing"
"""
APPLICATION_TESTS = """
import os, pathlib, boto3, keystead_client, pytest, early_plugin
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
    with pytest.MonkeyPatch.context() as patch, pytest.raises(pytest.fail.Exception, match="would reach"):
        patch.setenv("AWS_ENDPOINT_URL_KMS", os.environ["OWN"])
        keystead_client.Tenants("tenant/").create("acme")
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copytree(REPOSITORY / "examples", tmp_path / "examples")
    return tmp_path


def test_the_guide_leads_from_sign_up_to_a_verified_statement(folder: Path) -> None:
    programs = re.findall(r"as `(\w+\.py)`:\n\n```python\n(.*?)```", (REPOSITORY / GUIDE).read_text(), re.DOTALL)
    for name, source in programs:
        (folder / name).write_text(source)
    (folder / "read.py").write_text(READ_CARD)
    steps = [(command, []) for command in pages.read_commands(GUIDE, "Try it without a host")]
    steps += [(PRODUCTION_OPTION.sub("", command), shown) for command, shown in read_transcript_steps(GUIDE)]
    steps += [("AWS_PROFILE=shop python read.py", ["NoKeyError"])]
    with start_as_declared(GUIDE, folder) as service:
        service.stop()
    remove_delay_before_retirement(service.data)
    with start_as_declared(GUIDE, folder):
        run_transcript(steps, folder)


def test_the_column_and_the_token_work_and_cannot_be_forged(service, folder: Path) -> None:
    (folder / "keystead-data").symlink_to(service.data)
    verify = "python examples/signed_token.py verify jwks.json"
    forgeries = [
        (f"sed 's/[.]e/.f/' user-7.jwt | {verify} 2>&1 | grep -o 'exceptions.InvalidSignatureError'", []),
        ("grep -c 4111111111111111 payments.db || true", ["0"]),
    ]
    readme = re.findall(r"```python\n(.*?)```", (REPOSITORY / "README.md").read_text(), re.DOTALL)
    (folder / "readme.py").write_text(readme[0])
    run_transcript([*read_transcript_steps(PAGE), *forgeries, ("python readme.py", [])], folder)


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
    assert "12 passed" in printed[-1]
    directories = {Path(file.read_text()) for file in folder.glob("*.used")}
    assert len(directories) == 2
    assert not any(directory.exists() for directory in (*directories, folder / "own"))
