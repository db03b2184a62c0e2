"""Chooses the generated certificate of a service: if at all possible, one that existing clients already trust."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from keystead.host import certificate_store
from keystead.host.certificate_store import HTTPS_SERVICES
from keystead.host.config import production
from keystead.host.config.service_table import TLS_KEY_FILE
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, KMIP_SERVICE, STORAGE_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.primitives.server_certificates import Authority, KeyPair, find_anchor, select_anchors


def issue_pairs(names_by_service: Mapping[str, Sequence[str]], now: int) -> dict[str, KeyPair]:
    """Return new pairs from two new authorities: one for the HTTPS services, and one for KMIP."""
    https, kmip = Authority.generate(now), Authority.generate(now)
    return {
        service: (kmip if service == KMIP_SERVICE else https).issue(names, now)
        for service, names in names_by_service.items()
    }


def plan_pairs(known: Mapping[str, KeyPair], service: str, names: Sequence[str], now: int) -> dict[str, KeyPair]:
    """Return the pairs to add to ``known``, so that the service has one for these names."""
    pair, front_end = known.get(service), known.get(FRONT_END_SERVICE)
    if service == STORAGE_SERVICE and front_end is not None and not find_anchor(front_end.chain):
        return {service: front_end}  # the operator has put their own certificate there, and clients trust no other
    if pair is not None and pair.has_names(names) and (service != KMIP_SERVICE or pair.names[0] == names[0]):
        return {}
    if service == FRONT_END_SERVICE:
        # An authority signs only once, so services that may be added later get their certificates now.
        services = HTTPS_SERVICES if KMIP_SERVICE in known else (*HTTPS_SERVICES, KMIP_SERVICE)
        return issue_pairs(dict.fromkeys(services, names), now)
    if service in HTTPS_SERVICES and front_end is not None and (authority := Authority.from_server(front_end)):
        return {service: authority.issue(names, now)}
    return issue_pairs({service: names}, now)


def provide_pair(
    root: Path, service: str, names: Sequence[str], *, must_be_new: bool = False, announces: bool = True
) -> KeyPair:
    """Return the pair that a service should install, after storing it and adding it to the trust file."""
    current = certificate_store.read_certificates(root)
    pairs = dict(current.pairs)
    if must_be_new:
        pairs.pop(service, None)
    pairs |= plan_pairs(pairs, service, names, HostClock().now())
    certificate_store.adopt_certificates(root, replace(current, pairs=pairs))
    if announces:
        _announce_if_untrusted(service, pairs[service].chain, current.trust.everything)
    return pairs[service]


def announce_new_certificates(root: Path, trusted: bytes) -> None:
    """Name each service whose generated certificate the clients of a restored host do not trust."""
    servers = certificate_store.read_servers(root)
    for service, chain in certificate_store.read_chains(root).items():
        if certificate_store.uses_generated_files(service, servers[service]) and find_anchor(chain):
            _announce_if_untrusted(service, chain, trusted)


def _announce_if_untrusted(service: str, chain: bytes, trusted: bytes) -> None:
    if service in HTTPS_SERVICES and trusted and not select_anchors(trusted, chain):
        print_message(f"the {service} service has a new certificate: give {production.TRUST_FILE} to every client")


def recover_pairs(root: Path, incoming: Path, names: Sequence[str]) -> None:
    """Keep the clients of restored data, if no certificates were adopted for it."""
    current = certificate_store.read_certificates(root)
    if current.pairs:
        return
    restored = certificate_store.read_store(incoming)
    pairs = restored.pairs or _issue_from_server_keys(incoming, names)
    certificate_store.adopt_certificates(root, replace(restored, pairs=pairs, trust=current.trust))


def _issue_from_server_keys(incoming: Path, names: Sequence[str]) -> dict[str, KeyPair]:
    """Backups of version 0.5 have no certificates, but the keys in them can sign ones that their clients accept."""
    now = HostClock().now()
    pairs: dict[str, KeyPair] = {}
    for owner, services in ((FRONT_END_SERVICE, HTTPS_SERVICES), (IDENTITY_SERVICE, (IDENTITY_SERVICE,))):
        key = HostDisk(incoming / owner).read(TLS_KEY_FILE) or b""
        if authority := Authority.from_server_key(key, names[0], now):
            pairs |= {service: authority.issue(names, now) for service in services}
    return pairs
