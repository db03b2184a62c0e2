"""Operator procedures from the Kubernetes how-to guide that several tests use."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests import object_store
from tests.cluster.cluster import MACHINE_ADDRESS, Cluster
from tests.cluster.control_plane import poll_until, run_background_process
from tests.cluster.images import LAST_RELEASE
from tests.hosts import pages
from tests.release_files import unpack_program

PLAINTEXT = "an old secret"
NAMESPACED_KUBECTL = "kubectl --namespace kms"
BUCKET_PORT = object_store.PORT
BUCKET_ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": object_store.ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": object_store.SECRET,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_ENDPOINT_URL_S3": f"http://bucket.example:{BUCKET_PORT}",
    "AWS_EC2_METADATA_DISABLED": "true",
}
FORWARDER = Path(__file__).with_name("forwarding.py")
S3_COMMAND = "env $(cat bucket.env) aws s3"
_ENFORCE_RESTRICTED_PODS = "kubectl label namespace kms pod-security.kubernetes.io/enforce=restricted"
DEFAULT_CPU_REQUESTS = "--set coordinator.resources.requests.cpu=100m,link.resources.requests.cpu=50m"
"""The requests of ``install_last_release`` can leave no room on a node for added containers."""
DELETE_FIRST_FILES = f"{NAMESPACED_KUBECTL} delete secret --selector app.kubernetes.io/component=first-files"
"""Released charts have no job that does this."""
PLAIN_INIT = (
    "keystead init --layout kubernetes --root keystead-objects --no-strict --operator-key operator_key "
    "--credentials credentials --tls-name keystead.kms.svc --database postgresql://keystead@db.example/keystead"
)
APPLY_OBJECTS = (
    "kubectl create namespace kms",
    _ENFORCE_RESTRICTED_PODS,
    f"{NAMESPACED_KUBECTL} apply --server-side --filename keystead-objects/keystead.json",
)


def read_section_commands(heading: str) -> list[str]:
    """Return the commands without the backups to a bucket, which ``tests/life`` covers."""
    commands = [line for line in pages.read_commands(pages.KUBERNETES, heading) if "keystead-bucket" not in line]
    return [re.sub(r" --set backup\.target=\S+|--recovery-key \S+ (?=--credentials)", "", line) for line in commands]


def read_rolling_commands() -> list[str]:
    """Return the commands of an upgrade that follow its first status."""
    return pages.read_upgrade_commands("On Kubernetes")[1:]


def check_upgrade(cluster: Cluster) -> str:
    """Run the status with which an upgrade begins, and return its output."""
    return cluster.type(pages.read_upgrade_commands("On Kubernetes")[0])


def install(cluster: Cluster, founding: str = "", values: str = "", prepared: Sequence[str] = ()) -> None:
    """Install with further options for ``keystead init`` and for Helm, where only confined pods may run."""
    init, create, *applying, helm, delete = read_section_commands("Run Keystead on Kubernetes")
    cluster.type(
        f"{init} {founding}", create, _ENFORCE_RESTRICTED_PODS, *applying, *prepared, f"{helm} {values}", delete
    )


def unpack_last_release(cluster: Cluster) -> None:
    shutil.unpack_archive(LAST_RELEASE / "chart.tar.xz", cluster.desk / "chart")
    unpack_program(LAST_RELEASE / "program.tar.xz", cluster.desk / "program")


def install_last_release(cluster: Cluster, founding: str = "", values: str = "") -> None:
    """Install the last release, and take the first step of an upgrade, without which the new chart refuses."""
    unpack_last_release(cluster)
    cluster.type(
        f"PYTHONPATH=$PWD/program {PLAIN_INIT} --database-password-file password {founding}",
        *APPLY_OBJECTS,
        "helm install keystead chart/keystead --namespace kms --wait --timeout 10m "
        # On a busy machine, that release's probes time out with the coordinator's default share of the CPU.
        "--set coordinator.resources.requests.cpu=400m,link.resources.requests.cpu=150m "
        f"--set image=REGISTRY/keystead:LAST --set-file database.authority=database.crt {values}",
        DELETE_FIRST_FILES,
    )
    check_upgrade(cluster)


def run_as_client(cluster: Cluster, *commands: str) -> str:
    """Connect a client, run these commands, and return the last line of their output."""
    return cluster.type(*read_section_commands("Connect a client"), *commands).splitlines()[-1]


def encrypt(cluster: Cluster, *after: str) -> None:
    """Write the file ``sealed``, with a new key. The commands ``after`` have its ID in ``$key``."""
    run_as_client(
        cluster,
        "key=$(aws kms create-key --query KeyMetadata.KeyId --output text)",
        f"printf '{PLAINTEXT}' > plain",
        "aws kms encrypt --key-id $key --plaintext fileb://plain --query CiphertextBlob --output text"
        " | base64 -d > sealed",
        *after,
    )


def decrypt(cluster: Cluster, *before: str) -> str:
    command = "aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext --output text | base64 -d"
    return run_as_client(cluster, *before, command)


@contextmanager
def record_failures(cluster: Cluster) -> Iterator[list[tuple[float, str]]]:
    """Decrypt throughout the block. After it, the list has the time and the error of each request that failed."""
    client = shlex.join(("exec", sys.executable, "-I", str(Path(__file__).with_name("decrypting.py"))))
    connecting = [line for line in read_section_commands("Connect a client") if line.startswith("export ")]
    shutil.copy(cluster.desk / "keystead.crt", cluster.desk / "recording.crt")  # other clients rewrite the original
    connecting.append("export AWS_CA_BUNDLE=recording.crt")
    failed: list[tuple[float, str]] = []
    with subprocess.Popen(
        cluster.build_shell_command(*connecting, client), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        yield failed
        outcomes = json.loads(process.communicate()[0])
    assert outcomes
    failed += [(moment, outcome) for moment, outcome in outcomes if outcome != PLAINTEXT]
    print(f"{len(failed)} of {len(outcomes)} requests failed", *failed, sep="\n")  # noqa: T201 - pytest abridges lists


def list_image_tags(cluster: Cluster) -> dict[str, str]:
    """Return the tag of each pod's image."""
    running = cluster.nodes.get_running_pods()
    return {name: pod["spec"]["containers"][0]["image"].rpartition(":")[2] for name, pod in running.items()}


def list_volumes(cluster: Cluster) -> dict[str, str]:
    """Return the volume names by claim name."""
    claims = json.loads(cluster.type(f"{NAMESPACED_KUBECTL} get persistentvolumeclaims --output json"))["items"]
    return {claim["metadata"]["name"]: claim["spec"]["volumeName"] for claim in claims}


@contextmanager
def running_bucket(cluster: Cluster) -> Iterator[None]:
    """Run an object store with the bucket ``kept``; the files ``bucket.env`` and ``s3.toml`` are for its clients."""
    (cluster.desk / "s3.toml").write_text(
        f'access_key_id = "{object_store.ACCESS_KEY}"\nsecret_access_key = "{object_store.SECRET}"\n'
        f'endpoint = "{BUCKET_ENVIRONMENT["AWS_ENDPOINT_URL_S3"]}"\n'
    )
    (cluster.desk / "bucket.env").write_text("".join(f"{name}={value}\n" for name, value in BUCKET_ENVIRONMENT.items()))
    with object_store.running_object_store(cluster.desk.parent / "bucket", MACHINE_ADDRESS):
        poll_until(lambda: cluster.attempt(f"{S3_COMMAND} mb s3://kept").returncode == 0, "the bucket")
        yield


@contextmanager
def run_port_forwarder(cluster: Cluster, port: int, loopback_port: int) -> Iterator[None]:
    """Let pods reach a server on the loopback interface of the operator's machine, at a port of that machine."""
    command = (sys.executable, "-I", FORWARDER, cluster.address, str(port), "127.0.0.1", str(loopback_port))
    with run_background_process(cluster.desk.parent / "forwarding.log", *command):
        poll_until(lambda: cluster.attempt(f": < /dev/tcp/{cluster.address}/{port}").returncode == 0, "the forwarder")
        yield


def format_drill_command(cluster: Cluster) -> str:
    """Return the drill that the check asks for, with the recovery member if the operator has one."""
    has_member = (cluster.desk / "medium").exists()
    return pages.find_commands(pages.KUBERNETES, "Test the recovery member" if has_member else "Back up", "drill")[0]


def create_claim(cluster: Cluster, **spec: str) -> None:
    """Create the claim that the guide uses as a backup target."""
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": size | spec}
    cluster.type(f"echo '{json.dumps(claim)}' | {NAMESPACED_KUBECTL} create --filename -")


def back_up_to_volume(cluster: Cluster) -> None:
    create_claim(cluster)
    cluster.type(*pages.read_commands(pages.KUBERNETES, "Back up without a bucket"))


def copy_backups(cluster: Cluster) -> None:
    """Save the values, and copy the files of the backup volume to the directory ``backups``."""
    cluster.type(read_section_commands("Remove")[0], *read_section_commands("Restore from a volume"))


def restore_from_copy(cluster: Cluster) -> None:
    """Restore from the directory ``backups``, with ``values.yaml``."""
    restore, *installing = read_section_commands("Restore")
    source = {"--from s3://BUCKET/backups --s3-settings s3.toml": "--from backups"}
    cluster.type(pages.substitute(restore, source), *installing)


def copy_recovery_files(cluster: Cluster, safe: Path, *names: str) -> None:
    """Copy these files, those that the guide has operators store outside the cluster, and a client's files."""
    safe.mkdir()
    cluster.type(shlex.join(("cp", "-r", *names, "recovery.key", "operator_key", "credentials", "sealed", str(safe))))
