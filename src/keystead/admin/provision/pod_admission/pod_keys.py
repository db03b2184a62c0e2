"""Reads the pods' public keys from the pods themselves, so that a compromised coordinator cannot substitute its own."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.cluster.kubectl import Cluster
from keystead.admin.cluster.pipe import Message
from keystead.admin.common import kubernetes
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.provision.pod_admission.plan import PodKeys
from keystead.bootstrap.pod.volumes import generate_key_files
from keystead.core.domain.state import DomainState, Member, Operator, Permission
from keystead.errors import ForbiddenError, FormatError, NotFoundError
from keystead.host import service_names
from keystead.host.config import pods, production
from keystead.host.config.service_table import SERVICES
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.primitives.openssh import OperatorPublicKey
from keystead.primitives.server_certificates import create_server_certificate

_PUBLIC_KEY_FILE: Final = f"{service_names.OPERATOR_KEY_FILE}.pub"
_PRINT_AUTHENTICATION_KEY: Final = (
    f"print(open('{production.STATE_DIRECTORY / service_names.AUTHENTICATION_SERVICE / _PUBLIC_KEY_FILE}').read())"
)


class ModuleKeysRequest(Message, frozen=True):
    """Asks a module's pod for that module's public keys."""

    module: str


class Workloads(msgspec.Struct, frozen=True):
    """The services that the chart's values ask for, whether or not the pods exist yet."""

    modules: tuple[str, ...]
    authentication: tuple[str, ...]
    optional: tuple[str, ...]


def read_workloads(cluster: Cluster) -> Workloads:
    """Return the services that should have pods; raises OperatorError."""
    replicas = cluster.count_replicas()
    counts = {service: replicas.get(pods.format_host_name(service), 0) for service in SERVICES}
    if not counts[service_names.SECURITY_MODULE]:
        raise NotFoundError(f"the namespace {cluster.namespace} has no modules", "check --namespace and --context")
    return Workloads(
        service_names.list_initial_modules(counts[service_names.SECURITY_MODULE]),
        pods.AUTHENTICATION_SERVICES[: counts[service_names.AUTHENTICATION_SERVICE]],
        tuple(service for service in pods.OPTIONAL_POD_SERVICES if counts[service]),
    )


def ensure_secrets(cluster: Cluster, workloads: Workloads, tls_names: Sequence[str]) -> tuple[Operator, ...]:
    """Create the Secrets that added pods wait for, and return the keys in all of them. None is ever replaced."""
    operators = []
    for service in workloads.optional:
        _ensure_certificate(cluster, service, tls_names)
        password = _read_password_file(cluster) if SERVICES[service].uses_database else {}
        key = _ensure_key(cluster, pods.format_host_name(service), password)
        operators.append(_parse_operator(service, key, OPERATOR_PERMISSION_BY_SERVICE[service]))
    for host in map(pods.format_host_name, (*workloads.modules, *workloads.authentication, *workloads.optional)):
        key = _ensure_key(cluster, f"{host}{kubernetes.LINK_SERVICE_SECRET_SUFFIX}", {})
        operators.append(_parse_operator(host, key, Permission.LINK))
    return tuple(operators)


def fetch_pod_keys(
    cluster: Cluster, workloads: Workloads, state: DomainState, services: tuple[Operator, ...]
) -> PodKeys:
    """Return the keys of all pods; raises UnreachableError unless every pod answers."""
    modules = {pods.format_host_name(name): _fetch_member(cluster, name, state) for name in workloads.modules}
    role = service_names.AUTHENTICATION_SERVICE
    authentication = {}
    for number in range(len(workloads.authentication)):
        pod = f"{pods.format_host_name(role)}-{number}"
        key = cluster.run("exec", pod, "--container", role, "--", "python", "-c", _PRINT_AUTHENTICATION_KEY)
        authentication[pod] = _parse_operator(f"{role}-{number}", key, Permission.VOUCH)
    return PodKeys(modules, authentication, services)


def read_own_module_keys(module: str) -> Member:
    """Answer a ``ModuleKeysRequest`` in the pod."""
    return LocalServicesClient(Path()).fetch_module_public_keys(production.format_socket_address(module), module)


def _fetch_member(cluster: Cluster, module: str, state: DomainState) -> Member:
    with cluster.connect(pods.format_host_name(module), service_names.SECURITY_MODULE) as pipe:
        reported = pipe.call(ModuleKeysRequest(module), Member)
    for member in state.members:
        if (member.identity, member.sealing, member.slot) == (reported.identity, reported.sealing, reported.slot):
            return member
    return Member.from_public_keys(module, reported.identity, reported.sealing, reported.slot)


def _ensure_key(cluster: Cluster, secret: str, other_files: Mapping[str, bytes]) -> bytes:
    files = cluster.read_object("secret", secret)
    if files is None:
        files = {**generate_key_files(secret), **other_files}
        _create_secret(cluster, kubernetes.build_secret_from_files(secret, files))
    return files.get(_PUBLIC_KEY_FILE, b"")


def _ensure_certificate(cluster: Cluster, service: str, tls_names: Sequence[str]) -> None:
    secret, host = kubernetes.TLS_SERVER_SECRET_NAME.format(service=service), pods.format_host_name(service)
    if cluster.fetch_object("secret", secret) is None:
        names = tuple(dict.fromkeys((*tls_names, f"{host}.{cluster.namespace}.svc", host)))
        _create_secret(
            cluster, kubernetes.build_tls_secret(secret, create_server_certificate(names, HostClock().now()))
        )
    elif tls_names:
        print_message(f"--tls-name does not apply to the Secret {secret}, which exists already")


def _read_password_file(cluster: Cluster) -> dict[str, bytes]:
    files = cluster.read_object("secret", pods.format_host_name(service_names.FRONT_END_SERVICE)) or {}
    return {name: content for name, content in files.items() if name == production.PASSWORD_FILE}


def _create_secret(cluster: Cluster, secret: Mapping[str, Any]) -> None:
    cluster.run("create", "--filename", "-", content=msgspec.json.encode(secret))
    print_message(f"created the Secret {secret['metadata']['name']}")


def _parse_operator(name: str, key: bytes, permission: Permission) -> Operator:
    try:
        public_key = OperatorPublicKey.from_line(key.decode(errors="replace").strip())
    except FormatError as error:
        raise ForbiddenError(
            f"{name} has no valid {_PUBLIC_KEY_FILE}: {error}", "restore that file in its Secret or on its volume"
        ) from None
    return Operator.from_public_key(name, public_key, frozenset({permission}))
