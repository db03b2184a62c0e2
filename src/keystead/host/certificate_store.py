"""Reads and stores the generated TLS certificates of a production host, and the files that its clients trust.

What the services are configured to present always counts. A host therefore needs none of this module's own files, and
an operator may replace a certificate by hand.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.core.key_text import normalize_key
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.config import production
from keystead.host.config.service_table import TLS_KEY_FILE
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, KMIP_SERVICE, STORAGE_SERVICE
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.primitives.server_certificates import KeyPair, find_anchor, list_fingerprints, merge_certificates

HTTPS_SERVICES: Final = (FRONT_END_SERVICE, STORAGE_SERVICE, IDENTITY_SERVICE)
STORE_FILE: Final = "certificates.json"
"""In the state directory. Only root reads it, because it has the keys of all services."""


class Trust(msgspec.Struct, frozen=True):
    """The certificates that clients trust, in PEM."""

    everything: bytes = b""
    kmip: bytes = b""
    """The part for KMIP clients, to which no other service can then pose as the KMIP service."""

    @property
    def fingerprint(self) -> str:
        """A short value that is the same on hosts whose trust files have the same certificates."""
        return sha256("".join(list_fingerprints(self.everything)).encode()).hex()[:16]

    def merge(self, other: Trust) -> Trust:
        """Return the certificates of both."""
        everything = merge_certificates(self.everything, other.everything, other.kmip)
        return Trust(everything, merge_certificates(self.kmip, other.kmip))


class Certificates(msgspec.Struct, frozen=True):
    """Everything that another host needs to serve the same clients. It contains private keys."""

    pairs: Mapping[str, KeyPair] = {}
    """By service, including services that may be added later."""
    upcoming: Mapping[str, KeyPair] = {}
    """The pairs that replace these once all clients trust them."""
    trust: Trust = Trust()

    @property
    def names(self) -> tuple[str, ...]:
        """The front end's names; empty if it has no generated certificate."""
        return self.pairs[FRONT_END_SERVICE].names if FRONT_END_SERVICE in self.pairs else ()

    @property
    def kmip_names(self) -> tuple[str, ...]:
        """The names that the KMIP service has, or would have if it were added."""
        return self.pairs[KMIP_SERVICE].names if KMIP_SERVICE in self.pairs else ()


def read_servers(root: Path) -> dict[str, Any]:
    """Return the configurations of the host's services that clients connect to; raises OperatorError."""
    directory = _locate(root, production.CONFIGURATION_DIRECTORY)
    return production.load_configurations(directory, (*HTTPS_SERVICES, KMIP_SERVICE))


def uses_generated_files(service: str, server: Any) -> bool:  # noqa: ANN401 - of any server
    """Return whether a service's configuration names the files that Keystead writes."""
    certificates = {str(production.locate_public_certificate(service)), str(production.CERTIFICATE_FILE)}
    return server.tls_cert in certificates and server.tls_key == str(
        production.STATE_DIRECTORY / service / TLS_KEY_FILE
    )


def read_chains(root: Path) -> dict[str, bytes]:
    """Return the chain that each service with TLS presents; empty where it cannot be read."""
    servers = read_servers(root)
    return {service: _read_public(root, server.tls_cert) for service, server in servers.items() if server.tls_cert}


def read_trust(root: Path) -> Trust:
    """Return the certificates that clients must trust, as far as this host knows. This needs no privileges."""
    anchors = {service: find_anchor(chain) for service, chain in read_chains(root).items()}
    published = Trust(_read_public(root, production.TRUST_FILE), _read_public(root, production.KMIP_TRUST_FILE))
    return published.merge(Trust(b"".join(anchors.values()), anchors.get(KMIP_SERVICE, b"")))


def write_trust(root: Path, trust: Trust) -> None:
    """Replace the host's trust files."""
    for path, content in ((production.TRUST_FILE, trust.everything), (production.KMIP_TRUST_FILE, trust.kmip)):
        file = _locate(root, path)
        if content:
            HostDisk(file.parent, public=True).write(file.name, content)
        else:
            file.unlink(missing_ok=True)


def publish_trust(root: Path) -> None:
    """Make the trust files cover all services of this host."""
    write_trust(root, read_trust(root))


def read_store(directory: Path) -> Certificates:
    """Return the pairs that are stored in a state directory, or in a restored copy of one; raises OperatorError."""
    try:
        return msgspec.json.decode(HostDisk(directory).read(STORE_FILE) or b"{}", type=Certificates)
    except msgspec.DecodeError:
        raise OperatorError(
            f"{directory / STORE_FILE} is damaged", "remove the file; the services keep their certificates"
        ) from None


def read_certificates(root: Path) -> Certificates:
    """Return the host's generated certificates with their keys; raises OperatorError."""
    stored = read_store(_locate(root, production.STATE_DIRECTORY))
    pairs = dict(stored.pairs)
    for service, server in read_servers(root).items():
        if not uses_generated_files(service, server):
            pairs.pop(service, None)
        elif pair := read_installed_pair(root, service):
            pairs[service] = pair
    return Certificates(pairs, stored.upcoming, read_trust(root))


def read_installed_pair(root: Path, service: str) -> KeyPair | None:
    """Return the pair in a service's generated files; None unless they are complete and belong together."""
    with suppress(FileNotFoundError, ForbiddenError):  # the latter for a link, which the service may have planted
        key = read_regular_file(_locate(root, production.STATE_DIRECTORY / service / TLS_KEY_FILE))
        chain = _read_public(root, production.locate_public_certificate(service))
        pair = KeyPair(chain, normalize_key(key, "PRIVATE KEY"))
        return pair if pair.is_matching else None
    return None


def adopt_certificates(root: Path, certificates: Certificates) -> None:
    """Store the pairs that services get when they are set up, and write trust files that cover them."""
    pairs = [*certificates.pairs.values(), *certificates.upcoming.values()]
    state = _locate(root, production.STATE_DIRECTORY)
    if pairs or presence.exists(state / STORE_FILE):
        content = msgspec.json.encode(replace(certificates, trust=Trust()))
        HostDisk(state).write(STORE_FILE, content)
    write_trust(root, certificates.trust.merge(Trust(b"".join(find_anchor(pair.chain) for pair in pairs))))


def _read_public(root: Path, path: Path | str) -> bytes:
    try:
        return merge_certificates(read_certificate_file(_locate(root, path)))
    except OSError:
        return b""


def _locate(root: Path, path: Path | str) -> Path:
    return root / str(path).lstrip("/")
