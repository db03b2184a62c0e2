"""``helm upgrade --reuse-values`` works from every released chart. Helm uses a real API server, but no pod runs."""

import os
import re
import shlex
import shutil
import subprocess
from itertools import count

import pytest
import yaml

from keystead.admin.provision.upgrade.cluster_upgrade import FLOOR_ANNOTATION
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from tests.acceptance.network import Network
from tests.acceptance.service import REPOSITORY
from tests.cluster.control_plane import find_program, poll_until, run_control_plane

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.xdist_group("reused_values")]

CHART = REPOSITORY / "deploy" / "helm" / "keystead"
RELEASED_CHARTS = sorted((REPOSITORY / "tests" / "releases").glob("*/chart.tar.xz"))
ADDRESS = "192.0.2.1"
DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
ALL_FEATURES = [
    f"{name}.enabled=true" for name, part in DEFAULTS.items() if isinstance(part, dict) and "enabled" in part
]
NAMESPACES = (f"kms-{number}" for number in count())


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster") / "control"
    with Network().add_host("machine", ADDRESS).enter(), run_control_plane(folder, ADDRESS):
        yield folder


@pytest.fixture
def run(control_plane):
    """Return a function that runs helm or kubectl in a new namespace, and returns the output."""
    namespace = next(NAMESPACES)
    environment = {"PATH": os.defpath, "HOME": control_plane, "KUBECONFIG": control_plane / "kubeconfig"}

    def run_program(program, *arguments):
        command = [find_program(program), "--namespace", namespace, *arguments]
        ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    run_program("kubectl", "create", "namespace", namespace)
    return run_program


def upgrade(run, chart, *options):
    """Return the objects of the upgraded release, by kind and name."""
    release = yaml.safe_load(run("helm", "upgrade", "keystead", chart, "--output=yaml", *options))
    # Helm renders a removed value as null if it reuses values. Kubernetes treats that as absent.
    manifest = release["manifest"].replace("limits: null", "")
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(manifest) if one}


def record_floor(run):
    """Do what ``keystead upgrade status`` does when it has found that the data can roll."""
    run("kubectl", "annotate", "statefulset", "keystead-coordinator", f"{FLOOR_ANNOTATION}={MIN_WRITTEN_FORMAT_LEVEL}")


@pytest.mark.parametrize("archive", RELEASED_CHARTS, ids=lambda archive: archive.parent.name)
def test_new_values_get_their_defaults_and_chosen_values_are_kept(run, archive, tmp_path):
    shutil.unpack_archive(archive, tmp_path)
    chosen = "cryptography.replicas=3,networkPolicy.enabled=false,modules.resources.limits=null"
    run("helm", "install", "keystead", tmp_path / "keystead", "--set", chosen)
    if archive.parent.name == "2":
        run("kubectl", "delete", "statefulsets", "--all", "--cascade=foreground")  # as upgrade-from-0.2 does
        run("kubectl", "delete", "persistentvolumeclaims", "--all")
    else:
        with pytest.raises(AssertionError, match=r"only version 0\.11 with a finished upgrade.* upgrade status"):
            upgrade(run, CHART, "--reset-then-reuse-values")
        record_floor(run)
    destinations = yaml.safe_load((tmp_path / "keystead" / "values.yaml").read_text())["networkPolicy"]
    # Reused values keep an earlier default, as they should. Setting it makes the two kinds of upgrade comparable.
    ranges = [f"networkPolicy.{name}.cidr=" for name, value in destinations.items() if isinstance(value, dict)]
    for values in (["image=keystead:new", "coordinator.resources.limits.memory=2Gi"], [*ALL_FEATURES, *ranges]):
        options = [f"--set={value}" for value in values]
        expected = upgrade(run, CHART, "--reset-then-reuse-values", "--dry-run=server", *options)
        assert upgrade(run, CHART, "--reuse-values", *options) == expected
        assert expected["Deployment", "keystead-cryptography"]["spec"]["replicas"] == 3
        (module, *_) = expected["StatefulSet", "keystead-module"]["spec"]["template"]["spec"]["containers"]
        assert "limits" not in module["resources"]


def test_an_upgrade_with_the_nightly_job_changes_nothing_and_says_what_to_set(run, tmp_path):
    shutil.unpack_archive(REPOSITORY / "tests/releases/11/chart.tar.xz", tmp_path)
    run("kubectl", "create", "configmap", "keystead-configuration", "--from-literal=installation.toml=")
    run("helm", "install", "keystead", tmp_path / "keystead", "--set=backup.enabled=true")
    record_floor(run)
    with pytest.raises(AssertionError, match="no longer has the nightly job") as refusal:
        upgrade(run, CHART, "--reset-then-reuse-values")
    assert len(yaml.safe_load(run("helm", "history", "keystead", "--output=yaml"))) == 1
    (advice,) = set(re.findall(r"add --set (\S+TARGET)", str(refusal.value)))  # pytest -v repeats the output

    with pytest.raises(AssertionError, match="has no claim absent"):
        upgrade(run, CHART, "--reset-then-reuse-values", "--set", advice.replace("TARGET", "pvc://absent"))
    upgrade(run, CHART, "--reset-then-reuse-values", "--set", advice.replace("TARGET", "s3://kept"))
    assert run("kubectl", "get", "cronjobs", "--output=name") == ""
    assert run("kubectl", "get", "pvc/keystead-backups", "--output=jsonpath={.metadata.deletionTimestamp}") == ""

    moved = upgrade(run, CHART, "--reset-then-reuse-values", "--set=backup.target=pvc://keystead-backups")
    assert ("NetworkPolicy", "keystead-bucket") in moved, "the coordinator must mark the bucket as left"
    assert ("NetworkPolicy", "keystead-bucket") not in upgrade(run, CHART, "--reset-then-reuse-values")


def test_a_value_of_a_future_chart_gets_its_default(run, tmp_path):
    run("helm", "install", "keystead", CHART)
    future = shutil.copytree(CHART.parents[1], tmp_path / "deploy", symlinks=True) / "helm" / "keystead"
    modules = DEFAULTS["modules"] | {"future": {"name": "default"}}
    (future / "values.yaml").write_text(yaml.dump(DEFAULTS | {"valuesVersion": "99.0.0", "modules": modules}))
    shutil.copy(future / "values.yaml", future / "files" / "defaults.yaml")
    with (future / "templates" / "common.yaml").open("a") as template:
        template.write("\n---\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Values.modules.future.name }}\n")
    assert ("ConfigMap", "default") in upgrade(run, future, "--reuse-values")


def test_an_upgrade_that_drops_the_values_is_refused(run):
    run("helm", "install", "keystead", CHART, "--set=image=registry.example/keystead:1")
    with pytest.raises(AssertionError, match="add --reset-then-reuse-values, or --set image=keystead:latest"):
        upgrade(run, CHART, "--set=events.enabled=true")
    upgrade(run, CHART, "--set=events.enabled=true", "--reset-then-reuse-values")
    upgrade(run, CHART, "--set=image=keystead:latest")


@pytest.mark.parametrize(("part", "count"), [("modules", 2), ("authentication", 2), ("coordinator", 1)])
def test_the_advised_commands_enlarge_volumes_and_keep_the_pods(run, tmp_path, part, count):
    def read(kind, field):
        selector = f"--selector=keystead/role={part.removesuffix('s')}"
        return run("kubectl", "get", kind, selector, f"--output=jsonpath={{.items[*].{field}}}").split()

    storage_class = {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
    objects = [{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": part}, **storage_class}]
    volume = {"storageClassName": part, "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"]}
    for name in (f"{part}-{number}" for number in range(count)):
        spec = volume | {"hostPath": {"path": str(tmp_path / name)}}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    (tmp_path / "storage.yaml").write_text(yaml.safe_dump_all(objects))
    run("kubectl", "apply", "--filename", tmp_path / "storage.yaml")
    run("helm", "install", "keystead", CHART, f"--set={part}.storage.storageClassName={part}")
    poll_until(lambda: read("pvc", "status.phase") == ["Bound"] * count, "the claims")
    poll_until(lambda: len(read("pods", "metadata.uid")) == count, "the pods")
    pods = read("pods", "metadata.uid")

    enlargement = ("--reset-then-reuse-values", f"--set={part}.storage.size=40Gi")
    with pytest.raises(AssertionError, match="repeat your command") as refusal:
        upgrade(run, CHART, *enlargement)
    for command in re.findall(r"^ +(kubectl .*?)(?: &&)?$", str(refusal.value), re.MULTILINE):
        run(*shlex.split(command))
    upgrade(run, CHART, *enlargement)
    assert read("pvc", "spec.resources.requests.storage") == ["40Gi"] * count
    assert read("pods", "metadata.uid") == pods
