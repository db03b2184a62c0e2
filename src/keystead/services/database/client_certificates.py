"""Replaces the client certificate that a host's services share with one for each service.

Hosts publish their certificates in etcd, which only the database servers can write. These servers are superusers of the
database already, so signing the certificates would add no protection (``spec/own-database.md``, section 4).
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.ports import Disk
from keystead.core.protocols.introductions import DatabaseHostAnnouncement
from keystead.errors import FormatError
from keystead.persistence.engines import service_users
from keystead.primitives.digest import sha256
from keystead.primitives.pinned_certificates import require_subject
from keystead.services.database import files
from keystead.services.database.etcd import Etcd
from keystead.services.database.event_log import EventLog

_ETCD_KEY_PREFIX: Final = "/keystead/clients/"


class HostCertificatesRecord(msgspec.Struct, frozen=True):
    """The certificates of a host's services, and the host's progress in switching to them."""

    certificates: dict[str, bytes]
    """PEM certificates, by service name."""
    admitted: list[bytes]
    """For each host whose client certificates this host's server accepts, the digest of those certificates."""
    is_shared_revoked: bool
    """Whether the host's services have stopped using the single client certificate that they shared at first."""

    @property
    def digest(self) -> bytes:
        """A hash that identifies the certificates."""
        return sha256(b"".join(pem for _, pem in sorted(self.certificates.items())))


def decode_record(encoded: bytes, host: DatabaseHostAnnouncement) -> HostCertificatesRecord:
    """Decode a host's record; raises FormatError unless each certificate names its service and that host."""
    try:
        record = msgspec.msgpack.decode(encoded, type=HostCertificatesRecord)
    except msgspec.DecodeError:
        raise FormatError("the host's record of its client certificates is malformed") from None
    for role, pem in record.certificates.items():
        require_subject(pem, host.signer.hex(), service_users.format_user_name(role))
    return record


class ClientCertificates:
    """The client certificates that all hosts have published, by their coordinators' ids. Owned by one event loop."""

    def __init__(
        self, own: DatabaseHostAnnouncement, folders: files.DatabaseDirectories, disk: Disk, public: Disk, log: EventLog
    ) -> None:
        """Load the stored records, because PostgreSQL may run while etcd does not."""
        self._own = own
        self._folders = folders
        self._disk, self._public = disk, public
        self._log = log
        stored = disk.read(files.PUBLISHED_CLIENT_CERTIFICATES_FILE)
        self._records = {} if stored is None else msgspec.msgpack.decode(stored, type=dict[str, HostCertificatesRecord])

    def list_certificates_to_trust(self, hosts: Sequence[DatabaseHostAnnouncement]) -> list[bytes]:
        """Return the client certificates that PostgreSQL must accept."""
        trusted = []
        for host in hosts:
            record = self._records.get(host.signer.hex())
            if record is None or not record.is_shared_revoked:
                trusted.append(host.client_certificate)
            if record is not None:
                trusted += record.certificates.values()
        return trusted

    def list_revoked(self) -> list[str]:
        """Return the IDs of the hosts whose initial client certificate is revoked.

        All services of a host share that certificate until each service switches to its own.
        """
        return [signer for signer, record in self._records.items() if record.is_shared_revoked]

    async def synchronize(self, etcd: Etcd, hosts: Sequence[DatabaseHostAnnouncement]) -> None:
        """Publish this host's client certificates in etcd, and load those of all hosts; raises PeerUnavailable.

        This also tells the other hosts which certificates this host's server accepts. So call it only after PostgreSQL
        has been given the result of ``list_certificates_to_trust``.
        """
        published = await etcd.read_prefix(_ETCD_KEY_PREFIX)
        own_record = HostCertificatesRecord(
            self._read_own_certificates(),
            sorted(record.digest for record in self._records.values()),
            is_shared_revoked=self.uses_per_service_certificates(),
        )
        signer, encoded = self._own.signer.hex(), msgspec.msgpack.encode(own_record)
        if published.get(signer) != encoded:
            await etcd.put(f"{_ETCD_KEY_PREFIX}{signer}", encoded)
        records = self._merge_records(published, hosts)
        if records != self._records:
            self._disk.write(files.PUBLISHED_CLIENT_CERTIFICATES_FILE, msgspec.msgpack.encode(records))
            self._records = records

    def uses_per_service_certificates(self) -> bool:
        """Return whether each service on this host has switched to its own client certificate.

        The switch cannot be undone.
        """
        return self._public.read(service_users.SERVICE_USERS_ENABLED_FILE) is not None

    def activate_if_accepted_by_all_hosts(self, active_hosts: Collection[DatabaseHostAnnouncement]) -> None:
        """Let each service on this host use its own client certificate, once all ``active_hosts`` trust them.

        ``active_hosts`` are the hosts whose database servers are reachable and up to date.
        """
        own_record = self._records.get(self._own.signer.hex())
        if (
            own_record is None
            or not own_record.certificates.keys() >= service_users.SERVICES_THAT_ALWAYS_NEED_DATABASE_USER
        ):
            return
        records = [self._records.get(host.signer.hex()) for host in active_hosts]
        if all(record is not None and own_record.digest in record.admitted for record in records):
            self._public.write(service_users.SERVICE_USERS_ENABLED_FILE, b"")
            self._log.info("service_users_activated")

    def _merge_records(
        self, published: Mapping[str, bytes], hosts: Sequence[DatabaseHostAnnouncement]
    ) -> dict[str, HostCertificatesRecord]:
        """Return each host's client certificates, as published in etcd.

        If a host's entry in etcd is missing or malformed, the copy that this host saved earlier is used.
        """
        records = {}
        for host in hosts:
            signer = host.signer.hex()
            if signer in self._records:
                records[signer] = self._records[signer]
                if published.get(signer) == msgspec.msgpack.encode(records[signer]):
                    continue  # it was checked when it was saved
            if signer in published:
                try:
                    records[signer] = decode_record(published[signer], host)
                except FormatError as error:
                    self._log.log_throttled("warning", "client_certificates_refused", host=host.name, reason=str(error))
        return records

    def _read_own_certificates(self) -> dict[str, bytes]:
        certificates = {}
        for role in service_users.SERVICES_WITH_DATABASE_ACCESS:
            with suppress(FileNotFoundError):
                certificates[role] = service_users.locate_certificate(self._folders.public, role).read_bytes()
        return certificates
