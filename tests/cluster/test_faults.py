"""Planted faults, the loss of the coordinator's node and the loss of the database, with the guides for them."""

import json
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.cluster import operating, volumes
from tests.cluster.cluster import Cluster, run_cluster
from tests.cluster.control_plane import poll_until
from tests.cluster.operating import BUCKET_PORT, NAMESPACED_KUBECTL, PLAINTEXT, decrypt, encrypt
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]

KEYSTEAD = "keystead --namespace kms"
COORDINATOR = "keystead-coordinator-0"
SMALL_CPU_REQUESTS = "--set modules.resources.requests.cpu=200m,cryptography.resources.requests.cpu=100m"


def test_status_names_each_fault_and_the_guides_repair_them(tmp_path: Path, images) -> None:
    with run_cluster(tmp_path / "cluster", images, watches_nodes=True) as cluster, operating.running_bucket(cluster):
        install_on_two_nodes(cluster)
        make_volume_unwritable(cluster)
        freeze_and_crash_coordinator(cluster)
        lose_node_of_coordinator(cluster)
        lose_database(cluster)


def read_commands(heading: str) -> list[str]:
    commands = [line.replace("BUCKET", "kept") for line in pages.read_commands(pages.KUBERNETES, heading)]
    return [f"{line} --yes" if "host admit" in line or "confirm-clock" in line else line for line in commands]


def install_on_two_nodes(cluster: Cluster) -> None:
    """So the coordinator shares its node with a module and an authentication pod, and no volume can move."""
    cluster.type(f"echo '{json.dumps(volumes.LOCAL_STORAGE_CLASS)}' | kubectl create --filename -")
    *creating, helm, delete = read_commands("Run Keystead on Kubernetes")
    values = f"{SMALL_CPU_REQUESTS} --set networkPolicy.upload.port={BUCKET_PORT}"
    values += ",modules.antiAffinity=required"
    cluster.type("kubectl cordon node-1", *creating, f"{helm} {values}", delete, "kubectl uncordon node-1")
    encrypt(cluster)
    wait_for_passed_check(cluster)
    assert "crashes-not-counted" not in cluster.type(f"{KEYSTEAD} status --json")


def wait_for_status(cluster: Cluster, text: str, option: str = "") -> str:
    def read_matching_status() -> str:
        result = cluster.attempt(f"{KEYSTEAD} status {option}")
        print(result.stdout, result.stderr, flush=True)  # noqa: T201 - shown if the test fails
        return result.stdout if text in result.stdout else ""

    return poll_until(read_matching_status, f"a status with {text!r}")


def wait_for_passed_check(cluster: Cluster) -> None:
    poll_until(lambda: cluster.attempt(operating.format_drill_command(cluster)).returncode == 0, "a drill")
    wait_for_status(cluster, "check passed", "--check")


def make_volume_unwritable(cluster: Cluster) -> None:
    volume = cluster.nodes.disks / operating.list_volumes(cluster)["state-keystead-module-1"]
    mode = volume.stat().st_mode
    volume.chmod(0o555)
    wait_for_status(cluster, "(Permission denied): /var/lib/keystead/module-1 (module-1 in keystead-module-1)")
    cluster.type(f"{NAMESPACED_KUBECTL} wait pod/keystead-module-1 --for=condition=Ready --timeout 0")
    volume.chmod(mode)


def find_coordinator_process() -> psutil.Process | None:
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if "serve coordinator" in " ".join(process.cmdline()):
                return process
    return None


def freeze_and_crash_coordinator(cluster: Cluster) -> None:
    find_coordinator_process().suspend()
    wait_for_status(cluster, f"problem: in {COORDINATOR}, coordinator: does not answer")
    probe = (
        f"{NAMESPACED_KUBECTL} exec {COORDINATOR} -c link -- keystead health --live --config /etc/keystead/role.toml"
    )
    for _ in range(3):
        process = find_coordinator_process()
        process.kill()
        poll_until(lambda killed=process: not killed.is_running(), "the end of the coordinator")
        poll_until(lambda: cluster.attempt(probe).returncode == 0, "the next coordinator")
    status = wait_for_status(cluster, f"coordinator in {COORDINATOR} has crashed 3 times")
    cluster.type(status.partition("has crashed")[2].partition("read its log: ")[2].partition(";")[0])
    cluster.type(f"{NAMESPACED_KUBECTL} wait pod/{COORDINATOR} --for=condition=Ready --timeout 5m")
    assert cluster.attempt(f"{KEYSTEAD} status --check").returncode == 1


def lose_node_of_coordinator(cluster: Cluster) -> None:
    nodes = {name: pod["spec"]["nodeName"] for name, pod in cluster.nodes.get_running_pods().items()}
    node = nodes[COORDINATOR]
    twins = sorted(name for name in nodes if "authentication" in name or "module" in name)
    lost_authentication, lost_module = (name for name in twins if nodes[name] == node)
    survivors = [name for name in twins if nodes[name] != node]
    cluster.nodes.cut_off(node)
    wait_for_status(cluster, f"{lost_module} is not ready, because its node {node} does not respond")

    # Kubernetes does this after five minutes.
    cluster.type(f"{NAMESPACED_KUBECTL} delete pod --field-selector spec.nodeName={node} --wait=false")
    status = wait_for_status(cluster, f"as a result: {survivors[1]} serves requests, but is not ready")
    assert f"\nserving    {', '.join(survivors)}\n" in status
    assert f"service has 1 of its 2 pods, and waits for the end of {lost_authentication} on {node}" in status
    assert decrypt(cluster) == PLAINTEXT

    *commands, _check = read_commands("Recover from a lost node")
    names = {"node-2": node, "keystead-module-1": lost_module, "keystead-authentication-0": lost_authentication}
    cluster.type(pages.substitute("\n".join(commands), names))
    wait_for_passed_check(cluster)
    assert decrypt(cluster) == PLAINTEXT


def lose_database(cluster: Cluster) -> None:
    encrypt(cluster)
    trail = cluster.attempt(f"{KEYSTEAD} audit show --json").stdout.splitlines()
    cluster.database.reset_database("keystead")
    save, stop, *restoring = read_commands("Restore only the database")
    cluster.type(save, stop)
    cluster.database.reset_database("keystead")
    *finishing, _check = map(pages.agree_to_finish, read_commands("Finish the restore"))
    print(cluster.type("exec 2>&1", *restoring, *finishing))  # noqa: T201 - shown if the test fails
    wait_for_passed_check(cluster)
    assert decrypt(cluster) == PLAINTEXT
    assert "CreateKey" in "".join(trail)
    assert set(trail) <= set(cluster.attempt(f"{KEYSTEAD} audit show --json").stdout.splitlines())
    cluster.type(f"{KEYSTEAD} audit verify")
