"""The AWS SDKs for Go, Java and JavaScript take the role of their pod, and further ones by their profiles."""

import json
import os
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence

import pytest

from tests.acceptance import web_identity
from tests.acceptance.clients.programs import BIN, PROGRAMS
from tests.acceptance.service import run_keystead_command
from tests.effort import choose_repetitions

pytestmark = [
    pytest.mark.soak,
    pytest.mark.slow,
    pytest.mark.xdist_group("identity"),
    pytest.mark.timeout(choose_repetitions(1_200, 1_800)),
]
GO = ("go", "-C", str(PROGRAMS / "go_web_identity"), "run", ".")
JAVA = ("mvn", "-q", "-B", "-f", str(PROGRAMS / "java_web_identity"), "compile", "exec:java")
JAVASCRIPT = (str(BIN / "node"), str(PROGRAMS / "javascript_web_identity.js"))
all_sdks = pytest.mark.parametrize("program", [GO, JAVA, JAVASCRIPT], ids=["Go", "Java", "JavaScript"])
CHAINED_ROLE_ARN = f"{web_identity.ACCOUNT_ARN_PREFIX}:role/deploy"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[web_identity.Cluster]:
    """Return a cluster that all SDKs share."""
    with web_identity.running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


def fetch_random_bytes(program: Sequence[str], environment: Mapping[str, str]) -> None:
    """Have a program print random bytes of the service, with no other variables for AWS clients than these."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    ended = subprocess.run(program, capture_output=True, text=True, check=False, env={**inherited, **environment})
    assert ended.returncode == 0, ended.stderr
    assert re.search("[0-9a-f]{16}", ended.stdout)  # Maven colours the terminal around it


@all_sdks
def test_an_sdk_assumes_the_role_of_its_pod(cluster: web_identity.Cluster, program: Sequence[str]) -> None:
    """With nothing but the variables that pods get."""
    fetch_random_bytes(program, cluster.make_pod_environment())


@all_sdks
def test_an_sdk_assumes_the_role_of_its_profile(cluster: web_identity.Cluster, program: Sequence[str]) -> None:
    """With the credentials that another profile leads to."""
    trust = {"Effect": "Allow", "Principal": {"AWS": web_identity.PAYMENTS_ROLE_ARN}, "Action": "sts:AssumeRole"}
    (cluster.folder / "further").write_text(json.dumps({"Statement": trust}))
    files = ("--trust", str(cluster.folder / "further"), "--policy", str(cluster.folder / "policy"))
    put = run_keystead_command("principal", "put", "role/deploy", *files, "--data", str(cluster.service.data))
    assert put.returncode == 0, put.stderr
    pod = cluster.make_pod_environment()
    config = cluster.folder / "config"
    config.write_text(
        f"[profile pod]\nrole_arn = {pod.pop('AWS_ROLE_ARN')}\n"
        f"web_identity_token_file = {pod.pop('AWS_WEB_IDENTITY_TOKEN_FILE')}\n"
        f"[profile deploy]\nrole_arn = {CHAINED_ROLE_ARN}\nsource_profile = pod\n"
    )
    fetch_random_bytes(program, {**pod, "AWS_CONFIG_FILE": str(config), "AWS_PROFILE": "deploy"})
