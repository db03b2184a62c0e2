"""The guides for Kubernetes, typed into a cluster."""

import json
import re
import shutil
import textwrap
from base64 import b64encode
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from tests.acceptance.guides.transcripts import BLOCK, PROMPT
from tests.acceptance.service import running_keystead
from tests.cluster import operating, volumes
from tests.cluster.cluster import DATABASE_SERVICE, Cluster, run_cluster
from tests.cluster.control_plane import API_PORT, ISSUER_HOST, poll_until
from tests.cluster.images import LAST_RELEASE, PROGRAM_0_2
from tests.cluster.operating import (
    BUCKET_PORT,
    NAMESPACED_KUBECTL,
    PLAINTEXT,
    S3_COMMAND,
    decrypt,
    encrypt,
    install,
    list_image_tags,
    read_section_commands,
)
from tests.hosts import pages
from tests.release_files import unpack_program
from tests.simulators.https_proxy import run_https_proxy

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
MODULES = ("keystead-module-1", "keystead-module-2")
AUTHENTICATION_PODS = ("keystead-authentication-0", "keystead-authentication-1")
MONITORING_KINDS = ("ServiceMonitor", "PrometheusRule")
UPGRADE_COMMAND = "helm upgrade keystead deploy/helm/keystead --namespace kms --reset-then-reuse-values"
PRINCIPAL_COMMAND = (
    f"{NAMESPACED_KUBECTL} exec --stdin keystead-authentication-0 --container authentication -- keystead principal"
)
PROXY_PORT = 3128
FETCHER_SECTION = "The fetcher on Kubernetes"
CREATE_BUCKET_SECRET_COMMAND = f"{NAMESPACED_KUBECTL} create secret generic bucket --from-env-file bucket.env"


def expect_failure(cluster: Cluster, command: str) -> str:
    """Return why a command fails; it must have left every pod with its controller."""
    workloads = (
        f"{NAMESPACED_KUBECTL} get statefulsets,deployments --output 'jsonpath={{.items[*].metadata.uid}} "
        f"{{..generation}}'"
    )
    before = cluster.type(workloads)
    ended = cluster.attempt(command)
    assert ended.returncode != 0
    assert cluster.type(workloads) == before
    return ended.stderr


def test_the_documents_of_a_long_lived_domain_are_applied(cluster: Cluster) -> None:
    init, create, apply, *_ = read_section_commands("Run Keystead on Kubernetes")
    printed = cluster.attempt(init)
    assert pages.substitute(apply, {" --namespace kms": ""}).rpartition(" ")[0] in printed.stdout + printed.stderr
    file = cluster.desk / "keystead-objects" / "keystead.json"
    objects = json.loads(file.read_text())
    (documents,) = [item["binaryData"] for item in objects["items"] if "binaryData" in item]
    documents |= {f"token-{version:08d}": b64encode(bytes(3_000)).decode() for version in range(2, 240)}
    file.write_text(json.dumps(objects))
    cluster.type(create, apply, apply)
    stored = json.loads(cluster.type(f"{NAMESPACED_KUBECTL} get configmap keystead-domain --output json"))
    assert stored["binaryData"] == documents


def test_an_installation_is_upgraded_while_it_serves_and_then_removed(cluster: Cluster) -> None:
    install(cluster)
    encrypt(cluster)
    assert "version 2 is installed" in cluster.type(*read_section_commands("Run commands"))
    poll_until(lambda: list(cluster.nodes.disks.glob("*/journal/*.sqlite")), "a copy of the journal on a volume")
    assert "archiver.destinations" in expect_failure(cluster, f"{UPGRADE_COMMAND} --set archiver.enabled=true")

    begin, wait, go_on, wait_again, finish = operating.read_rolling_commands()
    with operating.record_failures(cluster) as failed:
        cluster.type(begin, wait)
        assert [name for name, version in list_image_tags(cluster).items() if version != "NEW"] == [MODULES[0]]
        cluster.type(go_on, wait_again, finish)
    assert set(list_image_tags(cluster).values()) == {"NEW"}
    assert failed == []
    for pair in (MODULES, AUTHENTICATION_PODS):
        stopped = [(name, ready & {*pair}) for name, ready in cluster.nodes.stopped if name in pair]
        assert stopped == [(pair[1], {pair[0]}), (pair[0], {pair[1]})]

    note, uninstall, install_again, destroy = read_section_commands("Remove")
    cluster.type(note, uninstall)
    assert not cluster.nodes.get_running_pods()
    cluster.type(install_again)
    assert decrypt(cluster) == PLAINTEXT
    cluster.type(destroy)
    poll_until(lambda: not any(cluster.nodes.disks.iterdir()), "the end of the volumes")


def test_an_upgrade_is_rolled_back_and_nodes_are_drained_while_it_serves(cluster: Cluster) -> None:
    install(cluster, values="--set 'modules.annotations.team=keys,modules.env[0].name=TZ,modules.env[0].value=UTC'")
    encrypt(cluster)
    of_module = f"{NAMESPACED_KUBECTL} get pod {MODULES[0]} --output"
    assert cluster.type(f"{of_module} 'jsonpath={{.metadata.annotations.team}}'") == "keys"
    printing = "python -c 'import os; print(os.environ[\"TZ\"])'"
    assert cluster.type(f"{NAMESPACED_KUBECTL} exec {MODULES[0]} --container module -- {printing}") == "UTC"
    begin, wait, *_ = operating.read_rolling_commands()
    with operating.record_failures(cluster) as failed:
        cluster.type(begin, wait)
        _status, *going_back = pages.read_commands(
            "upgrade.md", "Go back on Kubernetes"
        )  # both images have the same version
        cluster.type(*(line.replace("REVISION", "1") for line in going_back))
        assert set(list_image_tags(cluster).values()) == {"TAG"}
        cluster.type(make_eviction_command(MODULES[1]))
        assert "disruption budget" in cluster.attempt(make_eviction_command(MODULES[0])).stderr
    assert failed == []


def make_eviction_command(pod: str) -> str:
    """Return a command that asks for what ``kubectl drain`` does."""
    asked = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    return f"echo '{asked}' | kubectl create --raw /api/v1/namespaces/kms/pods/{pod}/eviction --filename -"


def test_a_volume_as_the_target_outlives_the_namespace_and_restores_later_keys(cluster: Cluster) -> None:
    install(cluster)
    operating.back_up_to_volume(cluster)
    encrypt(cluster)  # with a key that the full backup lacks
    assert "the drill succeeded" in cluster.type(f"{read_section_commands('Back up without a bucket')[-1]} 2>&1")
    operating.copy_backups(cluster)  # as for a rehearsal
    volume = operating.list_volumes(cluster)["backups"]
    patch = f"kubectl patch persistentvolume {volume} --patch"
    cluster.type(
        f"""{patch} '{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'""",
        "rm -r backups",
        "kubectl delete namespace kms",
    )
    cluster.database.query("DROP DATABASE keystead WITH (FORCE)")
    cluster.database.query("CREATE DATABASE keystead")

    cluster.type(f"""{patch} '{{"spec": {{"claimRef": null}}}}'""", "kubectl create namespace kms")
    operating.create_claim(cluster, volumeName=volume)
    cluster.type(*read_section_commands("Restore from a volume"))
    operating.restore_from_copy(cluster)
    assert decrypt(cluster) == PLAINTEXT
    cluster.type("keystead --namespace kms backup now", read_section_commands("Back up without a bucket")[-1])
    assert len(list((cluster.nodes.disks / volume / "keystead").iterdir())) == 2, "one directory for each installation"


def test_a_file_of_the_last_releases_nightly_job_is_restored_into_an_empty_cluster(tmp_path: Path, images) -> None:
    """With a user and a key that the secrets of the first cluster never had, and with the old values."""
    with run_cluster(tmp_path / "lost", images) as lost:
        operating.install_last_release(lost, values=operating.DEFAULT_CPU_REQUESTS)
        encrypt(lost)
        policy = json.dumps({"Statement": {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"}})
        lost.type(f"echo '{policy}' | {PRINCIPAL_COMMAND} put user/ada --policy /dev/stdin")
        as_ada = lost.type(f"{PRINCIPAL_COMMAND} key user/ada")
        (lost.desk / "passphrase").write_text("six words that dice have chosen\n")
        lost.type(
            "export PYTHONPATH=$PWD/program",
            *read_section_commands("Make a recovery member"),
            "keystead backup keygen --recovery-key recovery.key --output backup.keys",
            f"{NAMESPACED_KUBECTL} create secret generic backup-keys --from-file backup.keys",
            "helm upgrade keystead chart/keystead --namespace kms --reset-then-reuse-values "
            "--set backup.enabled=true,backup.keysSecret=backup-keys",
            f"{NAMESPACED_KUBECTL} create job --from=cronjob/keystead-backup backup-now",
            f"{NAMESPACED_KUBECTL} wait job/backup-now --for=condition=Complete --timeout=10m",
        )
        assert "backup.enabled=false" in expect_failure(lost, operating.read_rolling_commands()[0])
        operating.copy_backups(lost)
        lost.type("mv backups/keystead-*.age FILE.age")
        operating.copy_recovery_files(lost, tmp_path / "safe", "FILE.age", "medium", "passphrase")

    with run_cluster(tmp_path / "empty", images) as empty:
        shutil.copytree(tmp_path / "safe", empty.desk, dirs_exist_ok=True)
        *restoring, marking_offline = pages.read_commands(pages.OLDER_VERSIONS, "Restore a backup of the nightly job")
        empty.type(*restoring)
        install_long_lived_domain(empty)
        (confirm,) = pages.find_commands(pages.KUBERNETES, "Finish the restore", "confirm-clock")
        empty.type(marking_offline, f"{confirm} --yes")
        assert decrypt(empty) == decrypt(empty, as_ada) == PLAINTEXT
        encrypt(empty)
        checked = empty.attempt("keystead --namespace kms status --check")
        assert checked.returncode != 0
        assert "backup" in checked.stdout + checked.stderr


def install_long_lived_domain(cluster: Cluster) -> None:
    """Pad the restored documents, so that the real ones sort into a ConfigMap that is not mounted by default."""
    for number in range(400):
        (cluster.desk / f"keystead-objects/var/lib/keystead/incoming/domain/a-{number}").write_bytes(bytes(20_000))
    *preparing, helm, delete = read_section_commands("Run Keystead on Kubernetes")
    cluster.type(*preparing)
    (advice,) = re.findall(r"--set domainConfigMaps=\d+", expect_failure(cluster, helm))
    cluster.type(f"{helm} {advice} --set backup.enabled=true", delete)


def test_the_last_release_is_upgraded_while_it_serves_and_then_fetches_keys_through_a_proxy(cluster: Cluster) -> None:
    values = "--set fetcher.enabled=true,metrics.enabled=true"
    operating.install_last_release(cluster, "--issuer-host login.example", values)
    encrypt(cluster)
    before = operating.list_volumes(cluster)
    begin, wait, go_on, wait_again, finish = operating.read_rolling_commands()
    with operating.record_failures(cluster) as failed:
        cluster.type(f"{begin} {operating.DEFAULT_CPU_REQUESTS} {prepare_fetcher_options(cluster)}", wait)
        assert [name for name, version in list_image_tags(cluster).items() if version != "NEW"] == [MODULES[0]]
        cluster.type(go_on, wait_again, finish)
    assert failed == []
    assert set(list_image_tags(cluster).values()) == {"NEW"}
    assert operating.list_volumes(cluster) == before
    check_readiness_metrics(cluster, MODULES[0])
    with (
        run_https_proxy(API_PORT) as (url, tunnels),
        operating.run_port_forwarder(cluster, PROXY_PORT, urlsplit(url).port),
    ):
        check_fetched_keys(cluster)
    assert set(tunnels) == {f"{ISSUER_HOST}:443", f"{cluster.address}:{API_PORT}"}


def prepare_fetcher_options(cluster: Cluster) -> str:
    """Return Helm options that treat the API server as an outside provider: with a CA, a token and a proxy."""
    cluster.type(
        f"{NAMESPACED_KUBECTL} create serviceaccount reader",
        f"{NAMESPACED_KUBECTL} create token reader --duration 2h > token",
        f"{NAMESPACED_KUBECTL} create secret generic provider --from-file token",
        f"{NAMESPACED_KUBECTL} get configmap kube-root-ca.crt --output 'jsonpath={{.data.ca\\.crt}}' > provider.crt",
    )
    fetcher = {
        "tokens": [{"hosts": [ISSUER_HOST, f"{cluster.address}:{API_PORT}"], "secret": "provider"}],
        "env": [{"name": "HTTPS_PROXY", "value": f"http://{cluster.address}:{PROXY_PORT}"}],
    }
    values = {"fetcher": fetcher, "networkPolicy": {"issuers": {"port": PROXY_PORT}}}
    (cluster.desk / "fetcher.json").write_text(json.dumps(values))
    return "--values fetcher.json --set-file fetcher.authority=provider.crt"


def test_the_modules_of_version_0_2_keep_their_volumes(tmp_path: Path, images) -> None:
    """And such an installation, which has one authentication service, can be restored too."""
    with run_cluster(tmp_path / "old", images) as cluster:
        install_version_0_2(cluster)
        encrypt(cluster)
        before = operating.list_volumes(cluster)
        (script,) = pages.read_commands(pages.OLDER_VERSIONS, "From version 0.2 on Kubernetes")
        assert "need their volumes" in expect_failure(cluster, script[script.index("helm upgrade") :])
        assert "replicas=1" in expect_failure(
            cluster, pages.substitute(script, {"--set authentication.replicas=1": ""})
        )
        assert not cluster.nodes.stopped

        assert "cannot roll" in operating.check_upgrade(cluster)
        # Helm passes the rehearsal, and fails when the pods are gone.
        (cluster.desk / "interrupted").write_text('[ "$1" = --dry-run=server ]')
        assert cluster.attempt("deploy/helm/upgrade-from-0.2 kms sh interrupted").returncode != 0
        assert not cluster.nodes.get_running_pods()
        cluster.type(script, operating.read_rolling_commands()[1])
        assert set(list_image_tags(cluster).values()) == {"NEW"}
        moved = {name.removesuffix("-0") if "module" in name else name: one for name, one in before.items()}
        assert operating.list_volumes(cluster) == moved
        policies = cluster.type("kubectl get persistentvolumes --output 'jsonpath={..persistentVolumeReclaimPolicy}'")
        assert set(policies.split()) == {"Delete"}
        cluster.type(operating.read_rolling_commands()[-1])
        assert decrypt(cluster) == PLAINTEXT
        operating.back_up_to_volume(cluster)
        operating.copy_backups(cluster)
        operating.copy_recovery_files(cluster, tmp_path / "safe", "backups", "values.yaml")

    with run_cluster(tmp_path / "empty", images) as empty:
        shutil.copytree(tmp_path / "safe", empty.desk, dirs_exist_ok=True)
        values = yaml.safe_load((empty.desk / "values.yaml").read_text())
        values["database"] = {"authority": (empty.desk / "database.crt").read_text()}
        (empty.desk / "values.yaml").write_text(yaml.dump(values))
        empty.type("kubectl create namespace kms")
        operating.create_claim(empty)
        operating.restore_from_copy(empty)
        assert decrypt(empty) == PLAINTEXT


def install_version_0_2(cluster: Cluster) -> None:
    """As its own page said. Its chart could not take the authority of a database."""
    shutil.unpack_archive(LAST_RELEASE.with_name("2") / "chart.tar.xz", cluster.desk / "chart")
    unpack_program(PROGRAM_0_2, cluster.desk / "program")
    init, *applying, _, _ = read_section_commands("Run Keystead on Kubernetes")
    cluster.type(
        "PYTHONPATH=$PWD/program "
        + pages.substitute(init, {"db.example/keystead": "db.example/keystead?sslmode=require"}),
        *applying,
        "helm install keystead chart/keystead --namespace kms --wait --timeout 10m --set image=REGISTRY/keystead:0.2",
        f"{NAMESPACED_KUBECTL} delete secret keystead-authentication keystead-module-1 keystead-module-2",
    )


def test_a_pod_assumes_a_role_and_all_services_work(cluster: Cluster) -> None:
    """With the tokens and keys of the API server."""
    cluster.type(
        "kubectl create namespace shop",
        "kubectl --namespace shop create serviceaccount payments",
        *(
            f"echo '{json.dumps(make_resource_definition(kind))}' | kubectl create --filename -"
            for kind in MONITORING_KINDS
        ),
    )
    section_of_tokens = pages.read_section("web-identity.md", "Kubernetes service accounts")
    transcript = "".join(BLOCK.findall(section_of_tokens)).splitlines()
    typed = [line.removeprefix(PROMPT) for line in transcript if line.startswith(PROMPT)]
    with running_keystead(cluster.desk / "keystead-data", "--identity", "--identity-port", "0"):
        assert cluster.type(*typed).splitlines() == [line for line in transcript if not line.startswith(PROMPT)]

    founding = (
        "--identity --tls-name keystead-identity.kms.svc --events --issuer-host login.example",
        "--audit-archive s3://kept/trails",
    )
    values = (
        *(f"{name}.enabled=true" for name in ("archiver", "events", "fetcher", "identity", "metrics")),
        f"'archiver.envFrom[0].secretRef.name=bucket',networkPolicy.archive.port={BUCKET_PORT}",
        "metrics.serviceMonitor=true,modules.antiAffinity=required",
    )
    with operating.running_bucket(cluster):
        install(cluster, " ".join(founding), f"--set {','.join(values)}", prepared=[CREATE_BUCKET_SECRET_COMMAND])
        encrypt(cluster, "aws kms create-alias --alias-name alias/payments --target-key-id $key")
        (issuer,) = [line for line in typed if line.startswith("ISSUER=")]
        operating.run_as_client(cluster, issuer, *pages.read_commands("web-identity.md", "Let pods assume roles"))
        (cluster.desk / "pod.json").write_text(json.dumps(make_decrypting_pod(section_of_tokens)))
        cluster.type(
            "cp keystead.crt bundle",
            "kubectl --namespace shop create configmap files --from-file bundle --from-file sealed",
            "kubectl --namespace shop create --filename pod.json",
            "kubectl --namespace shop wait pod/app --for='jsonpath={.status.phase}=Succeeded' --timeout=5m",
        )
        assert cluster.type("kubectl --namespace shop logs app") == PLAINTEXT
        poll_until(
            lambda: cluster.attempt(f"{S3_COMMAND} ls --recursive s3://kept/trails/").stdout, "an archived trail"
        )

    found = f"{NAMESPACED_KUBECTL} get endpointslices --selector kubernetes.io/service-name=keystead-metrics"
    addresses = cluster.type(f"{found} --output 'jsonpath={{..addresses[0]}}'").split()
    assert len(addresses) == len(cluster.nodes.get_running_pods()) - 1
    for address in addresses:
        check_readiness_metrics(cluster, address)
    check_restarts(cluster)


def check_readiness_metrics(cluster: Cluster, host: str) -> None:
    lines = cluster.type(f"curl --silent --fail http://{host}:9464/metrics").splitlines()
    assert {float(line.split()[-1]) for line in lines if line.startswith("keystead_ready")} == {1}


def check_restarts(cluster: Cluster) -> None:
    containers = [
        one for pod in cluster.nodes.get_running_pods().values() for one in pod["status"]["containerStatuses"]
    ]
    assert not [one["name"] for one in containers if one["restartCount"]]


def test_a_cluster_with_ipv6_local_volumes_assigned_users_and_its_own_database(tmp_path: Path, images) -> None:
    first_user = 1_000_650_000
    with run_cluster(tmp_path / "cluster", images, is_ipv6=True) as cluster:
        cluster.type(f"echo '{json.dumps(volumes.LOCAL_STORAGE_CLASS)}' | kubectl create --filename -")
        run_database_proxy(cluster)
        (policies,) = pages.read_listings(pages.KUBERNETES, "Restrict network access", "yaml")
        (cluster.desk / "policies.yaml").write_text(policies)
        (fetcher,) = pages.read_listings("web-identity.md", FETCHER_SECTION, "yaml")
        (cluster.desk / "fetcher.yaml").write_text(pages.substitute(fetcher, {"192.0.2.1": f"[{cluster.address}]"}))
        read_range, print_options = read_section_commands("Install on OpenShift")
        assign_range = f"kubectl annotate namespace kms openshift.io/sa.scc.uid-range={first_user}/10000"
        founding = (
            f"--database postgresql://keystead@{DATABASE_SERVICE}/keystead",
            "--events --audit-archive syslog+tls://bucket.example --issuer-host login.example",
        )
        enabled = ",".join(f"{name}.enabled=true" for name in ("archiver", "events", "metrics"))
        values = f"--values policies.yaml --values fetcher.yaml --set {enabled} $({print_options})"
        install(cluster, " ".join(founding), values, prepared=[assign_range, read_range])
        encrypt(cluster)
        assert decrypt(cluster) == PLAINTEXT
        check_readiness_metrics(cluster, MODULES[0])
        poll_until(lambda: list(cluster.nodes.disks.glob("*/journal/*.sqlite")), "a copy of the journal on a volume")

        operating.back_up_to_volume(cluster)
        operating.copy_backups(cluster)
        cluster.type("keystead restore --from backups --recovery-key recovery.key --data copy")
        owners = {path.stat().st_uid for path in cluster.nodes.disks.rglob("*") if path.is_file()}
        assert owners <= {*range(first_user, first_user + 100)}
        check_restarts(cluster)
        assert f"--set firstUserId={first_user}" in expect_failure(cluster, f"{UPGRADE_COMMAND} --set firstUserId=0")
        check_fetched_keys(cluster)


def check_fetched_keys(cluster: Cluster) -> None:
    """Have the fetcher read the cluster's keys, which needs the cluster's CA and a token."""

    def read_result() -> list[str] | str:
        (report,) = json.loads(cluster.type(f"{PRINCIPAL_COMMAND} issuer list --json"))
        is_retried = "timed out" in report["fetch_error"]  # on a busy machine
        return report["keys"] or ("" if is_retried else report["fetch_error"])

    (key,) = json.loads(cluster.type("kubectl get --raw /openid/v1/jwks"))["keys"]
    cluster.type(f"ISSUER=https://{ISSUER_HOST}", *pages.read_commands("web-identity.md", FETCHER_SECTION))
    assert poll_until(read_result, "the fetcher") == [f"{key['kid']} (RS256)"]
    # A command that bypassed the database would look like a rollback of the database, and raise an alert.
    metrics = cluster.type("curl --silent --fail http://keystead-authentication:9464/metrics")
    assert re.findall(r"^keystead_register_went_back_total\S* (.*)", metrics, re.MULTILINE) == ["0.0"]


def run_database_proxy(cluster: Cluster) -> None:
    """Make the database available in a pod, which address ranges in network policies do not match."""
    command = ["python", "-c", operating.FORWARDER.read_text(), "::", "5432", "db.example", "5432"]
    spec = {
        "automountServiceAccountToken": False,
        "securityContext": {"runAsUser": 1000, "runAsGroup": 1000},
        "containers": [{"name": "proxy", "image": "REGISTRY/keystead:TAG", "command": command}],
    }
    metadata = {"name": "postgresql", "labels": {"app": "postgresql"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    (cluster.desk / "proxy.json").write_text(json.dumps(pod))
    cluster.type(
        "kubectl create namespace db",
        "kubectl --namespace db wait serviceaccount/default --for=create --timeout=5m",
        "kubectl --namespace db create --filename proxy.json",
        "kubectl --namespace db expose pod postgresql --port 5432",
        "kubectl --namespace db wait pod/postgresql --for=condition=Ready --timeout=5m",
    )


def make_resource_definition(kind: str) -> dict[str, object]:
    """Return the definition of a resource of the Prometheus operator, without its schema."""
    plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind},
            "versions": versions,
        },
    }


def make_decrypting_pod(page: str) -> dict[str, object]:
    """Return the pod of the page, with a program that knows nothing of tokens."""
    spec = yaml.safe_load(textwrap.dedent(page[page.index("    spec:") :].partition("\n\n")[0]))["spec"]
    program = (
        "import boto3; sealed = open('/files/sealed', 'rb').read();"
        "print(boto3.client('kms').decrypt(CiphertextBlob=sealed)['Plaintext'].decode())"
    )
    (container,) = spec["containers"]
    container |= {"image": "REGISTRY/keystead:TAG", "command": ["python", "-c", program]}
    further = {"AWS_CA_BUNDLE": "/files/bundle", "AWS_EC2_METADATA_DISABLED": "true"}
    container["env"] += [{"name": name, "value": value} for name, value in further.items()]
    container["volumeMounts"].append({"name": "files", "mountPath": "/files"})
    spec["volumes"].append({"name": "files", "configMap": {"name": "files"}})
    spec |= {"restartPolicy": "Never", "automountServiceAccountToken": False}
    spec["securityContext"] = {"runAsUser": 1000, "runAsGroup": 1000}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}
