"""Changes what the clients of one production host trust. Every step may be repeated after an interruption.

Certificates are replaced in three steps, so that clients can be updated in between: ``renew``, ``switch``, ``retire``.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, service_files, service_restarts
from keystead.admin.provision.setup.certificate_choice import issue_pairs, plan_pairs
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError
from keystead.host import certificate_store
from keystead.host.advice import SHARING_WITHOUT_SSH, format_command, format_remote_command
from keystead.host.certificate_store import HTTPS_SERVICES, Certificates, Trust
from keystead.host.service_names import FRONT_END_SERVICE, KMIP_SERVICE, STORAGE_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.server_certificates import Authority, KeyPair, find_anchor, select_anchors
from keystead.services.kmip.rsa_certificate import locate_rsa_certificate


def renew_certificates(root: Path, further_names: Sequence[str]) -> None:
    """Create the next certificates and add them to the trust files. The services keep presenting the current ones."""
    current = certificate_store.read_certificates(root)
    upcoming = current.upcoming
    if not upcoming or not all(pair.has_names(further_names) for pair in upcoming.values()):
        upcoming = issue_pairs(_choose_names(upcoming or current.pairs, further_names), HostClock().now())
    if not upcoming.keys() & _read_generated_servers(root):
        raise ForbiddenError(
            "this host presents no certificate that Keystead has generated",
            "to replace your own certificate, see docs/how-to/tls.md",
        )
    anchors = {service: find_anchor(pair.chain) for service, pair in upcoming.items()}
    trust = current.trust.merge(Trust(b"".join(anchors.values()), anchors.get(KMIP_SERVICE, b"")))
    certificate_store.adopt_certificates(root, Certificates(current.pairs, upcoming, trust))


def _choose_names(pairs: Mapping[str, KeyPair], further_names: Sequence[str]) -> dict[str, tuple[str, ...]]:
    names = {service: pair.names for service, pair in pairs.items() if find_anchor(pair.chain) and pair.names}
    if FRONT_END_SERVICE in names:
        names = dict.fromkeys((*HTTPS_SERVICES, KMIP_SERVICE), names[FRONT_END_SERVICE]) | names
    return {service: tuple(dict.fromkeys((*known, *further_names))) for service, known in names.items()}


def switch_certificates(root: Path) -> None:
    """Make the services present the certificates that ``renew_certificates`` has created, if there are any."""
    current = certificate_store.read_certificates(root)
    _install_pairs(root, current.upcoming)
    certificate_store.adopt_certificates(root, Certificates({**current.pairs, **current.upcoming}, {}, current.trust))


def retire_certificates(root: Path) -> None:
    """Remove everything from the trust files that the services of this host do not need."""
    current = certificate_store.read_certificates(root)
    if current.upcoming:
        raise ForbiddenError(
            "this host still presents the old certificates", f"first run: {format_command('host', 'trust', 'switch')}"
        )
    presented = certificate_store.read_chains(root)
    # Once the front end has the operator's certificate, added services get none of the generated ones.
    pairs = {service: pair for service, pair in current.pairs.items() if current.names or service in presented}
    everything = select_anchors(current.trust.everything, b"".join(presented.values()))
    kmip = select_anchors(current.trust.kmip, presented.get(KMIP_SERVICE, b""))
    certificate_store.adopt_certificates(root, Certificates(pairs, {}, Trust(everything, kmip)))
    if kmip_server := certificate_store.read_servers(root).get(KMIP_SERVICE):
        rsa_file = locate_rsa_certificate(kmip_server.operator_key)
        if presence.exists(prepend_root_directory(root, rsa_file)):
            command = format_command("kmip", "add-rsa-certificate", data=existing_host.find_state_directory(root))
            print_message(
                "warning: KMIP's RSA certificate stays", f"to replace it, remove {rsa_file} and run: {command}"
            )


def inherit_certificates(root: Path, inherited: Certificates) -> None:
    """Give a host that is set up the certificates of the installation, except where it has clients of its own."""
    own = certificate_store.read_certificates(root)
    servers = _read_generated_servers(root)
    pairs = dict(inherited.pairs)
    for service in HTTPS_SERVICES:
        if service in servers and service not in pairs and inherited.names:
            pairs |= plan_pairs(pairs, service, inherited.names, HostClock().now())
    kept = {
        service: pair
        for service, pair in own.pairs.items()
        if service in servers and _should_keep(pair, pairs.get(service), inherited.trust)
    }
    replaced = {service: pair for service, pair in pairs.items() if service not in kept}
    if FRONT_END_SERVICE in kept and STORAGE_SERVICE not in own.pairs:  # it presents the front end's certificate
        replaced.pop(STORAGE_SERVICE, None)
    _install_pairs(root, replaced)
    trust = inherited.trust.merge(own.trust) if FRONT_END_SERVICE in kept else inherited.trust
    certificate_store.adopt_certificates(root, Certificates(replaced | kept, own.upcoming or inherited.upcoming, trust))
    certificate_store.publish_trust(root)
    if certificate_store.read_trust(root).fingerprint != inherited.trust.fingerprint:
        print_message(
            "warning: this host keeps certificates that the trust file of the other hosts lacks",
            f"name all hosts in: {format_remote_command('host', 'trust', 'share', 'HOST...')}",
            SHARING_WITHOUT_SSH,
        )


def _should_keep(own: KeyPair, offered: KeyPair | None, trust: Trust) -> bool:
    if offered is None or not offered.has_names(own.names):
        return True
    # Clients may have been given only this certificate: it is from version 0.5 or older, or the operator's.
    is_established = Authority.from_server(own) is not None or not find_anchor(own.chain)
    return is_established or bool(select_anchors(trust.everything, own.chain))


def _read_generated_servers(root: Path) -> set[str]:
    servers = certificate_store.read_servers(root)
    return {service for service, server in servers.items() if certificate_store.uses_generated_files(service, server)}


def _install_pairs(root: Path, pairs: Mapping[str, KeyPair]) -> None:
    """Install pairs, and write their names into the settings."""
    servers, settings = _read_generated_servers(root) & pairs.keys(), existing_host.read_settings(root)
    for service in sorted(servers):
        service_files.install_pair(root, service, pairs[service])
    values: dict[str, Any] = {}
    if (
        settings.tls_names
        and FRONT_END_SERVICE in servers
        and {*pairs[FRONT_END_SERVICE].names} != {*settings.tls_names}
    ):
        values["tls_names"] = pairs[FRONT_END_SERVICE].names
    storage = settings.overrides.get(STORAGE_SERVICE, {})
    if STORAGE_SERVICE in servers and "tls_cert" in storage:  # it shared the front end's certificate
        kept = {field: value for field, value in storage.items() if field != "tls_cert"}
        values["overrides"] = settings.overrides | {STORAGE_SERVICE: kept}
    if values:
        apply.record_values(root, **values)
    if "overrides" in values:
        service_restarts.restart_services(root, [STORAGE_SERVICE])
