"""Helm renders the chart, whatever is enabled."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from keystead.admin.common.kubernetes import build_objects
from keystead.bootstrap.pod.prepare import decode_values
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.pod_values import configure_pod
from keystead.host.config.pods import format_host_name, list_pod_services
from keystead.host.config.production import ProductionSettings
from keystead.host.data_directory import Installation
from keystead.host.service_names import locate_key_of_other_host
from tests.cluster.control_plane import find_program
from tests.cluster.rendering import CHART, render_chart
from tests.unit.bootstrap.pod.mounts import build_initial_files

pytestmark = pytest.mark.slow
SERVICES = ("archiver", "events", "fetcher", "identity", "kmip")
OPTIONAL_FEATURE_VALUES = (
    "backup.target=pvc://share",
    "coordinator.env[0].name=TZ",
    "metrics.enabled=true",
    "metrics.serviceMonitor=true",
    "modules.annotations.team=keys",
    "modules.antiAffinity=required",
)
MODULES = dict.fromkeys(("module-1", "module-2"), False)


def collect_pod_specs(found: dict[tuple[str, str], dict[str, Any]]) -> list[tuple[dict[str, Any], set[str]]]:
    """Return the specifications of the services' pods, with the names of their lasting volumes."""
    made = []
    for (kind, _), one in found.items():
        if kind in {"StatefulSet", "Deployment"}:
            spec = one["spec"]
            claims = {claim["metadata"]["name"] for claim in spec.get("volumeClaimTemplates", [])}
            made.append((spec["template"]["spec"], claims))
    return made


@pytest.mark.parametrize(
    "values", [(), (*(f"{one}.enabled=true" for one in SERVICES), *OPTIONAL_FEATURE_VALUES)], ids=["few", "all"]
)
def test_pods_mount_only_volumes_and_files_that_exist(values: tuple[str, ...], tmp_path: Path) -> None:
    """Every volume that a container mounts, and every secret and configuration map that ``keystead init`` makes."""
    choices = ProductionSettings(
        domain="ab" * 32,
        region="us-east-1",
        modules=MODULES,
        database="postgresql://keystead@db/keystead",
        identity=True,
        kmip=TlsServerSettings(port=5696),
        events=True,
        audit_archives=("s3://trails/keystead",),
    )
    for role in list_pod_services(tuple(MODULES), choices):
        for file in (
            Path(role) / "key",
            locate_key_of_other_host(format_host_name(role)),
            locate_key_of_other_host(format_host_name(role)).with_suffix(".pub"),
        ):
            (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / file).touch()
    for file in ("domain/genesis", "audit/operator_key", "audit/operator_key.pub"):
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).touch()
    decided = Installation(account_id="111122223333", region=choices.region, domain=choices.domain)
    certificates = dict.fromkeys(
        ("keystead-tls", "keystead-identity-tls", "keystead-kmip-tls"), (b"certificate", b"key")
    )
    made = {one["metadata"]["name"]: one for one in build_objects(tmp_path, choices, decided, certificates)["items"]}
    found = render_chart(*values)
    made |= {name: one for (kind, name), one in found.items() if kind == "ConfigMap"}
    for pod, claims in collect_pod_specs(found):
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        containers = pod["containers"] + pod.get("initContainers", [])
        assert {mount["name"] for one in containers for mount in one["volumeMounts"]} <= volumes.keys() | claims
        sources = [
            source for volume in volumes.values() for source in volume.get("projected", {}).get("sources", [volume])
        ]
        for source in sources:
            named = source.get("secret") or source.get("configMap") or {"optional": True}
            if not named.get("optional"):
                data = made[named.get("secretName") or named["name"]]
                keys = {item["key"] for item in named.get("items", [])}
                assert keys <= {*data.get("data", {}), *data.get("binaryData", {})}


def test_the_kmip_pods_are_probed_through_their_link_and_backed_up() -> None:
    found = render_chart("kmip.enabled=true", "backup.target=s3://kept", "database.authority=PEM")
    (container,) = found["Deployment", "keystead-kmip"]["spec"]["template"]["spec"]["containers"]
    assert container["readinessProbe"]["httpGet"] == {"path": "/readyz/role", "port": 7602}
    assert {"tls", "database"} <= {mount["name"] for mount in container["volumeMounts"]}
    policy = found["NetworkPolicy", "keystead-kmip"]["spec"]
    assert [rule["ports"][0]["port"] for rule in (*policy["ingress"], *policy["egress"])] == [5696, 5432]
    coordinator = yaml.dump(found["StatefulSet", "keystead-coordinator"])
    assert {"/objects/keystead-kmip", "/objects/keystead-kmip-link"} <= set(coordinator.split())
    with pytest.raises(ValueError, match="replicas"):
        render_chart("kmip.replicas=0")


def render_workloads(*values: str) -> dict[str, dict[str, Any]]:
    """Return the pod templates by service, with every service enabled."""
    found = render_chart(*(f"{service}.enabled=true" for service in SERVICES), *values)
    workloads = {name: item for (kind, name), item in found.items() if kind in {"StatefulSet", "Deployment"}}
    return {name.removeprefix("keystead-"): item["spec"]["template"] for name, item in workloads.items()}


def test_each_container_gets_its_configuration_and_is_probed_without_a_process() -> None:
    values = "archiver.destinations={s3://trails},fetcher.hosts={login.example},metrics.enabled=true"
    for service, template in render_workloads(values).items():
        seed, *containers = template["spec"]["initContainers"] + template["spec"]["containers"]
        pod_values = decode_values(seed["env"][1]["value"])
        files = configure_pod(service.replace("module", "module-1"), pod_values, build_initial_files())
        for container in containers:
            name = Path(container["args"][-1]).stem
            assert name in files["link"].probed
            assert container["livenessProbe"]["httpGet"]["path"] in {"/livez", f"/livez/{name}"}
            assert "exec" not in container.get("readinessProbe", {})


def test_the_usual_settings_reach_every_pod_and_a_workload_can_have_its_own() -> None:
    workloads = render_workloads(
        "priorityClassName=high,modules.priorityClassName=higher,podLabels.team=keys,podLabels.keystead/role=wrong",
        "podAnnotations.note=text,serviceAccount.name=own,topologySpreadConstraints[0].topologyKey=rack",
        "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
    )
    for service, template in workloads.items():
        metadata, pod = template["metadata"], template["spec"]
        assert metadata["labels"].items() >= {"team": "keys", "keystead/role": service}.items()
        assert metadata["annotations"] == {"note": "text"}
        assert pod["priorityClassName"] == {"module": "higher"}.get(service, "high")
        assert pod["serviceAccountName"] == "own"
        assert service in pod["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"].values()
        assert "nodeAffinity" in pod["affinity"]
        terms = pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
        assert [Path(term["podAffinityTerm"]["topologyKey"]).name for term in terms] == ["hostname", "zone"]
    assert ("ServiceAccount", "keystead") not in render_chart("serviceAccount.create=false")


def test_only_clients_of_the_database_mount_its_secrets() -> None:
    workloads = render_workloads("database.passwordSecret=db-app,database.authoritySecret=db-ca")
    for secret in ("db-app", "db-ca"):
        mounting = {service for service, template in workloads.items() if secret in json.dumps(template)}
        assert mounting == {"coordinator", "authentication", "cryptography", "kmip"}


@pytest.mark.parametrize("value", ["postgresql://u:secret@db/k", "db.example"])
def test_an_unusable_database_url_is_rejected(value: str) -> None:
    with pytest.raises(ValueError, match=r"database.url"):
        render_chart(f"database.url={value}")


def test_modules_are_updated_one_after_another() -> None:
    """From the last one to the partition, each once the one before it is ready."""
    found = render_chart("modules.count=3", "modules.partition=2")
    spec = found["StatefulSet", "keystead-module"]["spec"]
    assert spec["replicas"] == 3
    assert spec["updateStrategy"]["rollingUpdate"] == {"partition": 1}, "it counts from the first pod"
    (link,) = [one for one in spec["template"]["spec"]["initContainers"] if one["name"] == "link"]
    assert link["readinessProbe"]["httpGet"]["path"] == "/newest-domain"
    services = {name: one["spec"]["selector"] for (kind, name), one in found.items() if kind == "Service"}
    assert services["keystead-module-3"] == {"statefulset.kubernetes.io/pod-name": "keystead-module-3"}


def test_every_pod_mounts_the_chosen_number_of_domain_config_maps() -> None:
    found = collect_pod_specs(render_chart("domainConfigMaps=12"))
    for pod, _ in found:
        (volume,) = [volume for volume in pod["volumes"] if volume["name"] == "seed-domain"]
        names = [source["configMap"]["name"] for source in volume["projected"]["sources"]]
        assert names == ["keystead-domain", *(f"keystead-domain-{number}" for number in range(2, 13))]


def test_a_pod_mounts_the_chosen_number_of_secrets_with_first_files() -> None:
    pod = render_chart("firstFilesSecrets=3")["StatefulSet", "keystead-authentication"]["spec"]["template"]["spec"]
    (volume,) = [volume for volume in pod["volumes"] if volume["name"] == "seed-state"]
    assert [source["secret"]["name"] for source in volume["projected"]["sources"]] == [
        f"keystead-authentication{host}-first-files{number}" for host in ("", "-1") for number in ("", "-2", "-3")
    ]


def test_the_job_that_deletes_the_first_files_may_touch_nothing_else() -> None:
    found = render_chart("authentication.replicas=1", "firstFilesSecrets=2")
    pods = ["keystead-authentication-0", "keystead-module-1", "keystead-module-2"]
    hosts = ("authentication", "authentication-1", "module-1", "module-2")
    secrets = [f"keystead-{host}-first-files{number}" for host in hosts for number in ("-2", "")]
    rules = found["Role", "keystead-first-files"]["rules"]
    assert [(*rule["verbs"], *rule["resources"], rule["resourceNames"]) for rule in rules] == [
        ("get", "pods", pods),
        ("delete", "secrets", secrets),
    ]
    (job,) = [one["spec"]["template"] for (kind, _), one in found.items() if kind == "Job"]
    assert job["spec"]["containers"][0]["args"] == [",".join(pods), ",".join(secrets)]
    assert not {"Job", "Role"} & {kind for kind, _ in render_chart("rbac.create=false")}


def test_the_job_that_deletes_the_first_files_can_use_an_existing_account() -> None:
    found = render_chart("serviceAccount.create=false,serviceAccount.name=own")
    assert "ServiceAccount" not in {kind for kind, _ in found}
    assert [subject["name"] for subject in found["RoleBinding", "keystead-first-files"]["subjects"]] == ["own"]
    (job,) = [one["spec"]["template"]["spec"] for (kind, _), one in found.items() if kind == "Job"]
    assert (job["serviceAccountName"], job["automountServiceAccountToken"]) == ("own", True)


@pytest.mark.parametrize(("own_port", "told"), [(7690, ["8443"]), (8443, [])])
def test_the_identity_service_learns_the_port_of_the_front_ends_service(own_port: int, told: list[str]) -> None:
    found = render_chart(f"identity.enabled=true,identity.service.port={own_port},cryptography.service.port=8443")
    container = found["Deployment", "keystead-identity"]["spec"]["template"]["spec"]["containers"][0]
    assert [one["value"] for one in container["env"] or () if one["name"] == "KEYSTEAD_FRONT_END_PORT"] == told


def read_last_egress_rule(policy: str, *values: str) -> dict[str, Any]:
    return render_chart(*values)["NetworkPolicy", f"keystead-{policy}"]["spec"]["egress"][-1]


def test_a_destination_is_any_address_unless_it_is_narrowed() -> None:
    ports = [{"protocol": "TCP", "port": 5432}]
    assert read_last_egress_rule("database") == {"ports": ports}
    cidr, block = "networkPolicy.database.cidr=192.0.2.0/24", {"ipBlock": {"cidr": "192.0.2.0/24"}}
    assert read_last_egress_rule("database", cidr) == {"ports": ports, "to": [block]}
    selector = "networkPolicy.database.to[0].podSelector.matchLabels.app=postgresql"
    selected = {"podSelector": {"matchLabels": {"app": "postgresql"}}}
    assert read_last_egress_rule("database", selector) == {"ports": ports, "to": [selected]}
    assert read_last_egress_rule("database", selector, cidr) == {"ports": ports, "to": [selected, block]}


@pytest.mark.parametrize(("value", "ports"), [("port=5353", [5353]), ("port={53,5353}", [53, 5353])])
def test_name_servers_can_have_other_ports(value: str, ports: list[int]) -> None:
    expected = [{"protocol": protocol, "port": port} for port in ports for protocol in ("UDP", "TCP")]
    assert read_last_egress_rule("links", f"networkPolicy.dns.{value}") == {"ports": expected}


def test_a_destination_without_a_port_is_rejected() -> None:
    """Its rule would allow every port."""
    with pytest.raises(ValueError, match="port"):
        render_chart("networkPolicy.database.port=null")


def test_containers_keep_separate_users_within_an_assigned_range() -> None:
    first = 1_000_650_000
    values = (*(f"{service}.enabled=true" for service in SERVICES), *OPTIONAL_FEATURE_VALUES)
    moved, default = (
        collect_pod_specs(render_chart(*values, f"firstUserId={first}")),
        collect_pod_specs(render_chart(*values)),
    )
    for (pod, _), (default_pod, _) in zip(moved, default, strict=True):
        contexts, default_contexts = list_security_contexts(pod), list_security_contexts(default_pod)
        users = {context["runAsUser"] for context in contexts}
        assert users <= {*range(first, first + 100)}
        assert len(users) == len({context["runAsUser"] for context in default_contexts})
        assert {context[field] for context in contexts for field in ("runAsGroup", "fsGroup")} == {first}


def list_security_contexts(pod: dict[str, Any]) -> list[dict[str, Any]]:
    containers = pod["containers"] + pod.get("initContainers", [])
    return [pod["securityContext"] | container["securityContext"] for container in containers]


def test_a_load_balancer_keeps_the_addresses_of_clients() -> None:
    def render_policy(*values: str) -> object:
        return render_chart(*values)["Service", "keystead"]["spec"].get("externalTrafficPolicy")

    balanced = "cryptography.service.type=LoadBalancer"
    assert render_policy() is None
    assert render_policy(balanced) == "Local"
    assert render_policy(balanced, "cryptography.service.externalTrafficPolicy=Cluster") == "Cluster"


def test_only_the_fetcher_gets_its_tokens_and_its_proxy() -> None:
    values = (
        "fetcher.enabled=true,metrics.enabled=true,fetcher.clusterHosts={kubernetes.default.svc,192.0.2.1:6443}",
        "fetcher.tokens[0].hosts={login.example},fetcher.tokens[0].secret=login",
        "fetcher.env[0].name=HTTPS_PROXY,fetcher.env[0].value=http://proxy.example:3128",
        "fetcher.authority=-----BEGIN CERTIFICATE-----",
    )
    pod = render_chart(*values)["StatefulSet", "keystead-authentication"]["spec"]["template"]["spec"]
    containers = {container["name"]: container for container in pod["initContainers"] + pod["containers"]}
    for secret in ("fetcher-tokens", "HTTPS_PROXY"):
        assert [name for name, container in containers.items() if secret in json.dumps(container)] == ["fetcher"]
    (tokens,) = [volume for volume in pod["volumes"] if volume["name"] == "fetcher-tokens"]
    assert tokens["projected"]["sources"] == [
        {"serviceAccountToken": {"path": "cluster"}},
        {"secret": {"name": "login", "items": [{"key": "token", "path": "token-0"}]}},
    ]
    settings = json.loads(containers["seed"]["env"][-1]["value"])["fetcher"]
    assert settings["authority"] == "-----BEGIN CERTIFICATE-----"
    assert settings["token_files"] == {
        "kubernetes.default.svc": "/etc/keystead-tokens/cluster",
        "192.0.2.1:6443": "/etc/keystead-tokens/cluster",
        "login.example": "/etc/keystead-tokens/token-0",
    }


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("fetcher.clusterHosts={https://kubernetes.default.svc}", "clusterHosts"),
        ("fetcher.authority=ca.crt", "authority"),
        ("fetcher.clusterHosts={a},fetcher.tokens[0].hosts={a},fetcher.tokens[0].secret=a", "two tokens for a"),
    ],
)
def test_unusable_settings_of_the_fetcher_are_rejected(values: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        render_chart("fetcher.enabled=true", values)


def test_only_the_coordinator_and_its_writer_mount_a_volume_that_is_the_target() -> None:
    found = render_chart("backup.target=pvc://share")
    mounts = {
        container["name"]: mount
        for pod, _ in collect_pod_specs(found)
        for container in pod["containers"] + pod["initContainers"]
        for mount in container["volumeMounts"]
        if mount["name"] == "backup-target"
    }
    expected = {"name": "backup-target", "mountPath": "/backups/share", "subPath": "keystead"}
    assert mounts == {"coordinator": expected, "backup": expected}
    pod = found["StatefulSet", "keystead-coordinator"]["spec"]["template"]["spec"]
    assert {"name": "backup-target", "persistentVolumeClaim": {"claimName": "share"}} in pod["volumes"]
    (values,) = [entry["value"] for entry in pod["containers"][-1]["env"] if entry["name"] == "BACKUP_VALUES"]
    assert json.loads(values)["target"] == "/backups/share"


@pytest.mark.parametrize(("target", "may_upload"), [("", False), ("pvc://share", False), ("s3://kept", True)])
def test_only_a_bucket_adds_network_access(target: str, *, may_upload: bool) -> None:
    assert (("NetworkPolicy", "keystead-bucket") in render_chart(f"backup.target={target}")) == may_upload


def test_the_values_of_the_nightly_job_only_keep_its_claim_from_being_pruned() -> None:
    found = render_chart("backup.enabled=true,backup.keysSecret=own,backup.upload.image=copier,backup.storage.size=3Gi")
    claim = found.pop(("PersistentVolumeClaim", "keystead-backups"))
    assert claim["spec"]["resources"] == {"requests": {"storage": "3Gi"}}
    assert found == render_chart()


@pytest.mark.parametrize(
    ("values", "text"),
    [
        ("backup.target=", "Backups are off.\n"),
        ("backup.enabled=true", "Backups are off, because the chart no longer has the nightly job"),
        ("backup.target=s3://kept", "need the secret keystead-bucket and a recovery key"),
        ("backup.target=pvc://share", "need a recovery key"),
    ],
)
def test_helm_says_what_the_backups_need(values: str, text: str) -> None:
    command = (find_program("helm"), "install", "keystead", CHART, "--dry-run=client", "--set", f"image=k,{values}")
    assert text in subprocess.check_output(command, text=True).partition("NOTES:")[2]


def test_every_archiver_gets_the_authority_of_its_bucket() -> None:
    found = render_chart("archiver.enabled=true", "archiver.destinations={s3://a}", "archiver.authoritySecret=private")
    pods = [pod for pod, _ in collect_pod_specs(found)]
    archivers = [(pod, container) for pod in pods for container in pod["containers"] if container["name"] == "archiver"]
    assert len(archivers) == 2
    for pod, archiver in archivers:
        (volume,) = [one["name"] for one in pod["volumes"] if one.get("secret", {}).get("secretName") == "private"]
        (directory,) = [mount["mountPath"] for mount in archiver["volumeMounts"] if mount["name"] == volume]
        assert {"name": "AWS_CA_BUNDLE", "value": f"{directory}/ca.crt"} in archiver["env"]
