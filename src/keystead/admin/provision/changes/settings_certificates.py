"""Gives the services the certificates that a change of settings calls for, and never a new authority by accident."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes import service_files
from keystead.admin.provision.changes.settings_plan import SettingsPlan
from keystead.admin.provision.setup.certificate_choice import plan_pairs, provide_pair
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError, NotFoundError
from keystead.host import certificate_store, listener
from keystead.host.advice import format_command
from keystead.host.certificate_store import HTTPS_SERVICES, uses_generated_files
from keystead.host.config import pods, production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, KMIP_SERVICE
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostClock
from keystead.output.result import Dialog
from keystead.primitives import presence
from keystead.primitives.certificates import read_validity
from keystead.primitives.server_certificates import KeyPair, find_anchor, select_anchors

_REPLACEMENT_ADVICE: Final = "or add --replace-authority, and clients fail until they trust the new certificate"
_RENEWAL_PERIOD_SECONDS: Final = 90 * 86_400
"""A generated certificate that has the requested names is replaced only this close to its expiry."""


def read_names(root: Path, settings: HostSettings) -> Sequence[str]:
    """Return the names in the front end's certificate; raises OperatorError."""
    if settings.tls_cert is None:
        return settings.tls_names
    return up.read_certificate_names(prepend_root_directory(root, Path("/", settings.tls_cert)))


def choose_pairs(root: Path, plan: SettingsPlan, *, replaces_authority: bool) -> dict[str, KeyPair]:
    """Return all generated pairs if one has to be replaced, and else none; raises OperatorError. Writes nothing."""
    for service in () if replaces_authority else (FRONT_END_SERVICE, IDENTITY_SERVICE):
        server = plan.after.get(service)
        is_operators = server and server.tls_cert and not uses_generated_files(service, server)
        if is_operators and plan.names_certificate_anew(service):
            _require_trusted_file(root, service, Path(plan.after[service].tls_cert))
    _require_kmip_names(root, plan)
    if not plan.touched & {"tls_names", "tls_cert"} or not (services := _list_generated(plan)):
        return {}
    names = read_names(root, plan.desired)
    # Beside the operator's certificate, the identity service keeps its generated one if that has the name in use.
    pair = certificate_store.read_installed_pair(root, IDENTITY_SERVICE) if plan.desired.tls_cert else None
    if pair is not None and listener.is_name_covered(plan.desired.known_as, pair.names):
        names = pair.names
    return _plan_generated_pairs(root, services, names, replaces_authority=replaces_authority)


def _list_generated(plan: SettingsPlan) -> list[str]:
    return [name for name in HTTPS_SERVICES if name in plan.after and uses_generated_files(name, plan.after[name])]


def _plan_generated_pairs(
    root: Path, services: Sequence[str], names: Sequence[str], *, replaces_authority: bool
) -> dict[str, KeyPair]:
    """Certificates that fit are kept, because clients already trust them."""
    now = HostClock().now()
    current = certificate_store.read_certificates(root)
    installed = {name: pair for name in services if (pair := certificate_store.read_installed_pair(root, name))}
    known = {**current.pairs, **installed}
    pairs = {name: pair for name, pair in known.items() if name == KMIP_SERVICE or _is_fitting(pair, names, now)}
    for service in services:
        pairs |= plan_pairs(pairs, service, names, now)
    changed = [service for service in services if pairs[service] != installed.get(service)]
    if changed and current.upcoming:
        raise ForbiddenError(
            "this host has new certificates that it does not present yet",
            f"first run: {format_command('host', 'trust', 'switch')}",
        )
    untrusted = {service for service in changed if not select_anchors(current.trust.everything, pairs[service].chain)}
    presented = certificate_store.read_chains(root)
    if (cut_off := untrusted & presented.keys()) and not replaces_authority:
        servers = certificate_store.read_servers(root)
        advice = "use a certificate from your authority"
        if all(uses_generated_files(name, servers[name]) and find_anchor(presented[name]) for name in cut_off):
            command = format_command("host", "trust", "renew", *(f"--tls-name={name}" for name in names))
            advice = f"to add names or to renew without an outage, run: {command}"
        raise ForbiddenError(
            f"a certificate for {', '.join(names)} needs a new authority, which no client trusts, "
            "so nothing was changed",
            f"{advice}; {_REPLACEMENT_ADVICE}",
        )
    return pairs if changed else {}


def _is_fitting(pair: KeyPair, names: Sequence[str], now: int) -> bool:
    has_same_names = pair.has_names(names) and len(set(pair.names)) == len(set(names))
    return has_same_names and read_validity(pair.chain).expires - now / 1000 > _RENEWAL_PERIOD_SECONDS


def _require_trusted_file(root: Path, service: str, file: Path) -> None:
    """Raise ForbiddenError if the trust file covers a service's present certificate, but not the one in this file."""
    trusted = certificate_store.read_trust(root).everything
    if not select_anchors(trusted, certificate_store.read_chains(root).get(service, b"")):
        return
    if not select_anchors(trusted, read_certificate_file(prepend_root_directory(root, file))):
        raise ForbiddenError(
            f"clients that trust {production.TRUST_FILE} would reject {file}, so nothing was changed",
            f"give them that file after adding the authority: {format_command('host', 'trust', 'add', 'FILE')}; "
            f"{_REPLACEMENT_ADVICE}",
        )


def _require_kmip_names(root: Path, plan: SettingsPlan) -> None:
    file = prepend_root_directory(root, production.STATE_DIRECTORY / KMIP_SERVICE / TLS_CERTIFICATE_FILE)
    if plan.desired.kmip is None or "kmip" not in plan.touched or not presence.exists(file):
        return
    pair = certificate_store.read_installed_pair(root, KMIP_SERVICE)
    if pair is not None and not pair.has_names(names := plan.desired.kmip.tls_names):
        renewing = format_command("host", "trust", "renew", *(f"--tls-name={name}" for name in names))
        raise ForbiddenError(
            f"KMIP clients pin a certificate that is not for {', '.join(names)}, so nothing was changed",
            f"to add names without an outage, run: {renewing}; or remove {file}, and repeat this command",
        )


def install_certificates(root: Path, plan: SettingsPlan, pairs: Mapping[str, KeyPair], dialog: Dialog) -> None:
    """Install the result of ``choose_pairs``, and give each new service its certificate."""
    current = certificate_store.read_certificates(root)
    if pairs:
        certificate_store.adopt_certificates(root, replace(current, pairs=pairs))
    for service in _list_generated(plan):
        installed = certificate_store.read_installed_pair(root, service)
        if pairs and pairs[service] != installed:
            service_files.install_pair(root, service, pairs[service])
        elif not pairs and plan.is_field_changed(service, "tls_cert", "tls_key"):
            service_files.install_pair(root, service, provide_pair(root, service, read_names(root, plan.desired)))
    if pairs and not all(select_anchors(current.trust.everything, pairs[name].chain) for name in _list_generated(plan)):
        dialog.report_progress(f"this host has a new certificate: give {production.TRUST_FILE} to every client")
    if (kmip := plan.desired.kmip) and uses_generated_files(KMIP_SERVICE, plan.after[KMIP_SERVICE]):
        front_end_names: Sequence[str] = ()
        with suppress(NotFoundError):
            front_end_names = read_names(root, plan.desired)
        alias = [pods.format_host_name(KMIP_SERVICE)] if existing_host.is_in_containers(root) else []
        names = (*up.choose_certificate_names(kmip, plan.desired, front_end_names), *alias)
        service_files.ensure_tls_server_certificate(root, KMIP_SERVICE, tuple(dict.fromkeys(names)))


def put_back_certificates(root: Path, plan: SettingsPlan, former: certificate_store.Certificates) -> None:
    """Undo ``install_certificates`` for the services that had a generated certificate."""
    for service, pair in former.pairs.items():
        if service in plan.before and uses_generated_files(service, plan.before[service]):
            service_files.install_pair(root, service, pair)
    certificate_store.adopt_certificates(root, former)
