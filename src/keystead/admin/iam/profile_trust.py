"""Collects the certificates for a profile, and warns if its clients would still reject an endpoint."""

import asyncio
from pathlib import Path
from urllib.parse import urlsplit

from keystead.admin.common.differing_hosts import compare_with_hosts, is_about_trust
from keystead.client.access.profiles import read_certificates
from keystead.host import certificate_store
from keystead.host.advice import SHARING_WITHOUT_SSH, format_command, format_remote_command
from keystead.host.config import production
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, Endpoint
from keystead.host.listener import is_name_covered
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, STORAGE_SERVICE
from keystead.host.terminal import print_message
from keystead.primitives.certificates import read_subject_names
from keystead.primitives.server_certificates import find_anchor, merge_certificates, select_anchors


def collect_certificates(data: Path, endpoint: Endpoint, ca_bundle: str) -> bytes:
    """Return the certificates of ``ca_bundle`` and of the host's trust file; raises OperatorError.

    Without ``ca_bundle``, clients rely on their system's authorities, which any certificate here would displace.
    """
    trusted = read_certificates(ca_bundle)
    directory = production.find_configuration_directory(data)
    if directory is None or endpoint.isolation != SEPARATE_USERS_ISOLATION:
        return trusted
    root = directory.parents[1]
    if trusted:
        trusted = merge_certificates(trusted, certificate_store.read_trust(root).everything)
        _warn_of_other_hosts(data)
    urls = {FRONT_END_SERVICE: endpoint.url, STORAGE_SERVICE: endpoint.storage, IDENTITY_SERVICE: endpoint.identity}
    for service, chain in certificate_store.read_chains(root).items():
        if chain and urls.get(service):
            _warn_if_rejected(root, urls[service], chain, trusted)
    return trusted


def _warn_of_other_hosts(data: Path) -> None:
    differing = asyncio.run(compare_with_hosts(data, None))
    if hosts := [host for host, differences in differing.items() if any(map(is_about_trust, differences))]:
        print_message(
            f"warning: the profile may fail on {', '.join(hosts)}, where the trust file differs",
            f"name all hosts in: {format_remote_command('host', 'trust', 'share', 'HOST...')}",
            SHARING_WITHOUT_SSH,
            f"then give the client {production.TRUST_FILE} as its ca_bundle",
        )


def _warn_if_rejected(root: Path, url: str, chain: bytes, trusted: bytes) -> None:
    if not is_name_covered(urlsplit(url).hostname or "", read_subject_names(chain)):
        print_message(
            f"warning: the certificate is not valid for {url}, which the profile names",
            f"choose the name: {format_command('host', 'endpoint', '--public-name', 'NAME', root=root)}",
        )
    if (trusted or find_anchor(chain)) and not select_anchors(trusted, chain):
        print_message(
            f"warning: the profile does not trust the certificate of {url}",
            f"add the authority of your own certificates: {format_command('host', 'trust', 'add', 'FILE', root=root)}",
        )
