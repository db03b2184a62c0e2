"""Follows ``incidents.md`` in a cluster, and then tries a backup that was stolen with its recovery key."""

import configparser
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.acceptance.incident import KeptCopy, Report, read_step
from tests.cluster import operating
from tests.cluster.cluster import Cluster, run_cluster
from tests.hosts import pages
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
KEYSTEAD = "keystead --namespace kms"
VALUES = (
    f"--set networkPolicy.upload.port={operating.BUCKET_PORT},coordinator.config.rotation_settle=5 "
    "--set modules.resources.requests.cpu=200m,cryptography.resources.requests.cpu=100m,cryptography.replicas=1"
)
RESTORE = "keystead restore --from s3://kept/backups --s3-settings s3.toml"


def adapt(commands: list[str]) -> list[str]:
    """Add the namespace, as the page says, and answer the questions."""
    named = [re.sub(r"^keystead (?!--namespace|key |operator keygen)", f"{KEYSTEAD} ", line) for line in commands]
    return [re.sub(r"(host admit|shred finish).*", r"\g<0> --yes", line) for line in named]


def encrypt(cluster: Cluster, *before: str) -> list[bytes]:
    """Return ciphertexts under the key ``payroll``, and under a new key."""
    options = "--plaintext fileb://password --query CiphertextBlob --output text | base64 -d"
    cluster.type(
        *operating.read_section_commands("Connect a client")[:-1],
        *before,
        f"aws kms encrypt --key-id alias/payroll {options} > of-old-key",
        "key=$(aws kms create-key --query KeyMetadata.KeyId --output text)",
        f"aws kms encrypt --key-id $key {options} > of-new-key",
    )
    return [(cluster.desk / name).read_bytes() for name in ("of-old-key", "of-new-key")]


def install(cluster: Cluster) -> dict[str, str]:
    """Return the root user's credentials."""
    commands = pages.read_commands(pages.KUBERNETES, "Run Keystead on Kubernetes")
    *creating, helm, delete = (line.replace("BUCKET", "kept") for line in commands)
    cluster.type(*creating, f"{helm} {VALUES}", delete)
    cluster.type(f"{KEYSTEAD} domain request --sign-with operator_key change-parameters --retirement 1s")
    operating.run_as_client(cluster, "keystead key create payroll --json")
    profiles = configparser.ConfigParser()
    profiles.read(cluster.desk / "credentials")
    return {name: profiles["default"][name] for name in ("aws_access_key_id", "aws_secret_access_key")}


def replace_pods(cluster: Cluster) -> None:
    commands = adapt(read_step("On Kubernetes"))
    cluster.type(*commands[:3])
    for pod in ("module-1", "module-2", "authentication-0", "authentication-1"):
        cluster.type(*(line.replace("module-1", pod) for line in commands[3:6]))
    cluster.type(commands[3])
    cluster.type(*commands[6:-1])


def test_every_volume_and_secret_is_replaced(images, tmp_path: Path) -> None:
    with run_cluster(tmp_path / "cluster", images) as cluster, operating.running_bucket(cluster):
        stolen = install(cluster)
        earlier = encrypt(cluster)
        retry_slowly(lambda: cluster.type(f"{KEYSTEAD} backup now"))
        cluster.type(f"{RESTORE} --recovery-key recovery.key --data stolen")
        time = datetime.now(UTC).isoformat()

        def read_report() -> Report:
            done = cluster.attempt(f"{KEYSTEAD} status --exposed-at {time} --json")
            return Report(done.stdout or done.stderr)

        def list_kinds() -> list[str]:
            return [step["secret"]["kind"] for step in retry_slowly(read_report).replaceable]

        assert list_kinds()[0] == "recovery-key"
        cluster.type(adapt(read_step("1."))[-1].replace("OLD_KEY_ID", stolen["aws_access_key_id"]))
        cluster.type(*adapt(read_step("3.")[:2]))
        cluster.type("ssh-keygen -q -t ed25519 -N '' -f cy", *adapt(read_step("4.")), "cp cy operator_key")
        assert list_kinds()[0] == "module"
        replace_pods(cluster)
        for step in read_report().replaceable:
            if step["secret"]["kind"] == "service-key":
                cluster.type(read_step("On Kubernetes")[-1].replace("ID", step["secret"]["id"]))
        assert list_kinds()[0] == "domain-key"
        cluster.type(*adapt(read_step("6.")))
        assert list_kinds()[0] == "tls-key"
        cluster.type(*read_step("Certificates on Kubernetes"))
        replace_keys, create_key, *_ = adapt(read_step("8."))
        cluster.type(replace_keys, f"{create_key} > root.env")
        (rotate,) = retry_slowly(read_report).list_commands("kms-keys")
        later = retry_slowly(lambda: encrypt(cluster, ". ./root.env", rotate))
        cluster.type(*(line.replace("TIME", time) for line in adapt(read_step("10."))))
        assert not list_kinds()
        assert {step["secret"]["kind"] for step in read_report().steps} == {"service-key"}  # those of the links
        retry_slowly(
            lambda: cluster.type(f"{KEYSTEAD} backup drill --recovery-key new.key", f"{KEYSTEAD} status --check")
        )

        connecting = operating.read_section_commands("Connect a client")
        assert "UnrecognizedClient" in cluster.attempt(*connecting).stderr
        cluster.type(f"{RESTORE} --recovery-key new.key --data later")
        assert cluster.attempt(f"{RESTORE} --recovery-key recovery.key --data opened").returncode

    copy = KeptCopy(cluster.desk / "stolen", {"region_name": "us-east-1", **stolen})
    assert copy.decrypt_alone(*earlier, *later) == [True, True, False, False]
    assert copy.decrypt_with(cluster.desk / "later", *later) == [False, False]
    copy.require_shut_out(cluster.desk / "later", except_links=True)
