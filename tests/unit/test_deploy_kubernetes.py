"""The Kubernetes objects of a new domain fit the chart that mounts them."""

import json
import re
from base64 import b64decode
from collections.abc import Iterable
from pathlib import Path, PurePath
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from keystead.admin.backup.pods.channel import _MAX_MESSAGE_BYTES as MAX_HISTORY_BYTES
from keystead.admin.common.kubernetes import build_objects, issue_https_certificates
from keystead.errors import NotFoundError
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.pods import (
    ARCHIVER_KEY_FILE,
    AUTHENTICATION_SERVICES,
    build_configurations,
    format_host_name,
    get_canonical_service_name,
)
from keystead.host.config.production import (
    CONTAINER_USER_AND_GROUP_IDS,
    describe_state_directory,
)
from keystead.host.config.schema import (
    AuditConfiguration,
    AuthenticationConfiguration,
    CryptographyConfiguration,
    EventsConfiguration,
    IssuerKeyFetcherConfiguration,
    LinkConfiguration,
)
from keystead.host.service_names import locate_key_of_other_host
from keystead.primitives.server_certificates import KeyPair, create_server_certificate, find_anchor
from keystead.transport.unix import MAX_MESSAGE_BYTES
from tests.unit.example_pods import INSTALLATION, MODULES, POD_SERVICES, SETTINGS

ROOT = Path(__file__).parents[2]
CHART = ROOT / "deploy" / "helm" / "keystead"
TEMPLATES = re.sub(
    r'{{ include "keystead.(?:user|group)" \(list \S+ (\d+)\) }}',
    r"\1",
    "\n".join(path.read_text() for path in sorted((CHART / "templates").iterdir())),
)
"""The chart's templates, with the default IDs of users and groups."""
SETTINGS_WITH_ARCHIVE = replace(SETTINGS, audit_archives=("s3://trails/keystead",))
CERTIFICATES = dict.fromkeys(
    ("keystead-tls", "keystead-identity-tls", "keystead-kmip-tls"), create_server_certificate(["keystead"], 0)
)


def test_the_objects_have_what_the_pods_mount(tmp_path: Path) -> None:
    """A secret for each role and each link, or for all pods of a workload."""
    for path in ("domain/genesis", *(f"{role}/{role}-file" for role in POD_SERVICES)):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text(path)
    for role in POD_SERVICES:
        key = tmp_path / locate_key_of_other_host(format_host_name(role))
        key.parent.mkdir(parents=True)
        key.write_text(f"link of {role}")
    (tmp_path / "audit").mkdir()
    for name in ("operator_key", "operator_key.pub"):
        (tmp_path / "audit" / name).write_text(f"the archiver's {name}")
    made = build_objects(tmp_path, SETTINGS_WITH_ARCHIVE, INSTALLATION, CERTIFICATES)
    assert json.loads(json.dumps(made)) == made
    found = {(one["kind"], one["metadata"]["name"]): one for one in made["items"]}
    for role in POD_SERVICES:
        host = format_host_name(role)
        service = get_canonical_service_name(role)
        secret, file = host, f"{service}-file"
        if role in {*MODULES, *AUTHENTICATION_SERVICES}:
            secret, file = f"{host}-first-files", f"{host}.{service}-file"
        assert b64decode(found["Secret", secret]["data"][file]).decode() == f"{service}/{service}-file"
        assert b64decode(found["Secret", f"{host}-link"]["data"]["operator_key"]).decode() == f"link of {role}"
        assert {f"{role}.toml", f"{role}.link.toml"} <= found["ConfigMap", "keystead-configuration"]["data"].keys()
    named = set(re.findall(r"(?:configMap|secret): \{(?:secretName|name): (keystead-[a-z]+)\}", TEMPLATES))
    named |= set(re.findall(r'"certificate" "([a-z-]+)"', TEMPLATES))
    assert named - {"keystead-database"} == {name for _, name in found if name in named}
    configured = found["ConfigMap", "keystead-configuration"]["data"]
    assert configured["audit.pub"] == "the archiver's operator_key.pub"
    assert b64decode(found["Secret", "keystead-archiver"]["data"]["operator_key"]) == b"the archiver's operator_key"
    for name in CERTIFICATES:
        assert found["Secret", name]["data"].keys() == {"ca.crt", "tls.crt", "tls.key"}


def test_an_identity_service_that_is_added_later_is_already_trusted() -> None:
    issued = issue_https_certificates(["keystead.kms.svc"], 0, has_identity=False)
    front_end, identity = KeyPair(*issued["keystead-tls"]), KeyPair(*issued["keystead-identity-tls"])
    assert identity.has_names(["keystead-identity.kms.svc"])
    assert identity.key != front_end.key
    assert find_anchor(identity.chain) == find_anchor(front_end.chain) != b""


def make_kubernetes_objects(folder: Path, roles: Iterable[str]) -> list[dict[str, Any]]:
    """Return the objects of a data directory that has the files of these roles."""
    (folder / "domain").mkdir(exist_ok=True)
    for role in roles:
        for path in (folder / role / "key", folder / locate_key_of_other_host(format_host_name(role))):
            path.parent.mkdir(parents=True)
            path.touch()
    return build_objects(folder, SETTINGS, INSTALLATION, {})["items"]


def test_a_domain_of_version_0_2_is_restored_with_one_authentication_service(tmp_path: Path) -> None:
    """It does not list the link of a second one."""
    made = make_kubernetes_objects(tmp_path, {*POD_SERVICES} - {"authentication-1"})
    assert "authentication-1" not in json.dumps(made)


def test_restored_data_without_the_key_of_a_pod_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError, match="lacks their host keys: keystead-identity"):
        make_kubernetes_objects(tmp_path, {*POD_SERVICES} - {"identity"})


def test_many_documents_fit_into_the_objects(tmp_path: Path) -> None:
    """After years the domain has more than one configuration map can hold."""
    names = {f"token-{version:08d}" for version in range(100)}
    (tmp_path / "domain").mkdir()
    for name in names:
        (tmp_path / "domain" / name).write_bytes(bytes(20_000))
    maps = [one for one in make_kubernetes_objects(tmp_path, POD_SERVICES) if "binaryData" in one]
    assert [one["metadata"]["name"] for one in maps] == ["keystead-domain", "keystead-domain-2", "keystead-domain-3"]
    assert {name for one in maps for name in one["binaryData"]} == names
    assert all(sum(map(len, one["binaryData"].values())) < 2**20 for one in maps)


def test_every_service_reaches_the_others_through_links() -> None:
    """What a role connects to is what its link wants from a pod whose link offers it."""
    found = build_configurations(SETTINGS)
    links = {role: found[f"{role}.link"] for role in POD_SERVICES}
    offered = {}
    for role, link in links.items():
        assert isinstance(link, LinkConfiguration)
        offered[format_host_name(role)] = set(link.offers)
    for role, link in links.items():
        assert isinstance(link, LinkConfiguration)
        assert link.peers
        assert all(set(peer.services) <= offered[peer.name] for peer in link.peers)
        listening = {f"/run/keystead/link/{peer.name}/{service}" for peer in link.peers for service in peer.services}
        listening = {path for path in listening if not path.endswith("/backup")}  # the writer has no such file
        assert set(re.findall(r"/run/keystead/link/[a-z0-9-]+/[a-z0-9-]+", str(found[role]))) == listening
    front_end = found["cryptography"]
    assert isinstance(front_end, CryptographyConfiguration)
    assert front_end.tls_cert is not None


def test_pods_listen_on_ipv6_too() -> None:
    configurations = build_configurations(SETTINGS).values()
    assert {configuration.host for configuration in configurations if hasattr(configuration, "host")} - {""} == {"::"}


def test_an_archiver_runs_beside_each_module() -> None:
    """It finds the module's socket, its own files and its key where the pod has them."""
    found = build_configurations(SETTINGS_WITH_ARCHIVE)
    archiver, module = found["audit"], found["module-2"]
    assert isinstance(archiver, AuditConfiguration)
    assert isinstance(module, ModuleConfiguration)
    assert module.audit_listen is not None
    assert PurePath(module.audit_listen.removeprefix("unix:")).match(archiver.trails)
    assert f"mountPath: {archiver.directory}, subPath: archiver" in TEMPLATES
    assert f"mountPath: {ARCHIVER_KEY_FILE.parent}," in TEMPLATES
    authentication = found["authentication"]
    assert isinstance(authentication, AuthenticationConfiguration)
    assert authentication.audit_listen is not None
    assert "audit" not in build_configurations(SETTINGS)


def test_pods_have_the_users_of_their_services() -> None:
    """The templates give each component the numbers that ``keystead init`` gives its files elsewhere."""
    users = {
        role: (user, group)
        for role, user, group in re.findall(r'"component" "(\w+)" "user" (\d+) "group" (\d+)', TEMPLATES)
    }
    assert set(users) == {"module", "coordinator", "authentication", "cryptography", "identity", "kmip"}
    for component, numbers in users.items():
        folder = describe_state_directory("module-1" if component == "module" else component)
        assert numbers == (
            str(CONTAINER_USER_AND_GROUP_IDS[folder.user]),
            str(CONTAINER_USER_AND_GROUP_IDS[folder.group]),
        )
    assert f"runAsUser: {CONTAINER_USER_AND_GROUP_IDS['keystead-link']}" in TEMPLATES


def test_the_archiver_has_a_user_and_sees_one_socket() -> None:
    """Whoever controls it reaches neither the module's other sockets nor the link's."""
    (container,) = re.findall(r"- name: archiver\n.*?\n{{- end }}", TEMPLATES, re.DOTALL)
    container = container.replace("{{ $trail }}", "audit")
    folder = describe_state_directory("audit")
    assert (
        f"runAsUser: {CONTAINER_USER_AND_GROUP_IDS[folder.user]}\n    runAsGroup: "
        f"{CONTAINER_USER_AND_GROUP_IDS[folder.group]}\n" in container
    )
    mounted = dict(re.findall(r"{name: sockets, mountPath: ([^,}]+)(?:, subPath: ([^,}]+))?}", container))
    found = build_configurations(SETTINGS_WITH_ARCHIVE)
    module, archiver = found["module-1"], found["audit"]
    assert isinstance(module, ModuleConfiguration)
    assert isinstance(archiver, AuditConfiguration)
    needed = [PurePath(str(one).removeprefix("unix:")).parent for one in (module.audit_listen, archiver.monitoring)]
    assert mounted == {str(path): path.name for path in needed}


def test_the_fetcher_has_a_user_and_sees_one_socket() -> None:
    """Whoever controls it can tell the authentication service which keys an issuer has, and no more."""
    (container,) = re.findall(r"- name: fetcher\n.*?\n{{- end }}", TEMPLATES, re.DOTALL)
    assert f"runAsUser: {CONTAINER_USER_AND_GROUP_IDS[describe_state_directory('fetcher').user]}\n" in container
    mounted = re.findall(r"{name: ([\w-]+), mountPath: ([^,}]+)", container)
    found = build_configurations(replace(SETTINGS, issuer_hosts=("login.example.com",)))
    fetcher, authentication = found["fetcher"], found["authentication"]
    assert isinstance(fetcher, IssuerKeyFetcherConfiguration)
    assert isinstance(authentication, AuthenticationConfiguration)
    assert authentication.fetcher == fetcher.listen
    folder = str(PurePath(fetcher.listen.removeprefix("unix:")).parent)
    assert mounted == [
        ("configuration", "/etc/keystead"),
        ("fetcher-tokens", "/etc/keystead-tokens"),
        ("sockets", folder),
    ]


def test_an_event_reader_runs_beside_each_module() -> None:
    """It sees the module's trail, its own files and its own socket, which the link offers to front ends."""
    (container,) = re.findall(r"- name: events\n.*?\n{{- end }}", TEMPLATES, re.DOTALL)
    assert f"runAsUser: {CONTAINER_USER_AND_GROUP_IDS[describe_state_directory('events').user]}\n" in container
    found = build_configurations(SETTINGS)
    module, reader, front_end = found["module-1"], found["events"], found["cryptography"]
    assert isinstance(module, ModuleConfiguration)
    assert isinstance(reader, EventsConfiguration)
    assert isinstance(front_end, CryptographyConfiguration)
    assert PurePath(str(module.audit_listen).removeprefix("unix:")).match(reader.trails)
    mounted = dict(re.findall(r"{name: (?:sockets|state), mountPath: ([^,}]+), subPath: ([^,}]+)}", container))
    needed = [PurePath(reader.directory), PurePath(reader.trails).parent, PurePath(reader.listen).parent]
    assert mounted == {str(path).removeprefix("unix:"): path.name for path in needed}
    assert front_end.regions[0].remote_events == [f"unix:/run/keystead/link/keystead-{name}/events" for name in MODULES]


@pytest.mark.parametrize(
    "path", sorted((ROOT / "deploy" / "kubernetes-secrets").glob("*.yaml")), ids=lambda path: path.stem
)
def test_the_api_server_and_the_provider_meet_at_one_socket(path: Path) -> None:
    content = yaml.safe_load(path.read_text())
    assert content["kind"] in {"Pod", "EncryptionConfiguration"}
    assert "/var/run/kmsplugin/socket.sock" in path.read_text()


def test_every_template_gets_the_defaults_that_reused_values_lack() -> None:
    """``tests/cluster/test_reused_values.py`` shows the effect with Helm."""
    for template in (CHART / "templates").glob("[!_]*"):
        assert template.read_text().startswith('{{- include "keystead.defaults" . -}}\n'), template.name
    (version,) = re.findall(r"(?m)^version: (.+)$", (CHART / "Chart.yaml").read_text())
    assert f"\nvaluesVersion: {version}\n" in (CHART / "files" / "defaults.yaml").read_text()


def test_the_chart_has_current_copies_instead_of_symbolic_links() -> None:
    """Flux drops links. After you change one of the originals, copy it."""
    assert not [path for path in CHART.rglob("*") if path.is_symlink()]
    assert (CHART / "files/defaults.yaml").read_text() == (CHART / "values.yaml").read_text()
    rules = "keystead.rules.yml"
    assert (CHART / "files" / rules).read_text() == (ROOT / "deploy/prometheus" / rules).read_text()


def test_the_writers_memory_volume_holds_two_copies_of_the_largest_backup() -> None:
    """Both authentication pods send their identity store twice, and a store can be as large as a message."""
    template = Path(__file__).parents[2] / "deploy/helm/keystead/templates/_backup.tpl"
    (mebibytes,) = re.findall(r"sizeLimit: (\d+)Mi", template.read_text())
    assert int(mebibytes) << 20 > 2 * (4 * MAX_MESSAGE_BYTES + MAX_HISTORY_BYTES)
