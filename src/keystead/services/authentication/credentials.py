"""Looks up access keys and principals in the identity store, and writes changes to its sealed file."""

import asyncio
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final, Protocol

from msgspec.structs import replace

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.identities.access_jobs import find_unguarded_prefix, list_wide_erase_scopes
from keystead.core.identities.kmip_permissions import may_get_objects
from keystead.core.identities.principals import AccessKey, Identities, Identity, add_access_key, put_identity
from keystead.core.identities.revocations import add_revocation, revoke_old_sessions_on_reactivation
from keystead.core.identities.revoked_credentials import remove_revoked_credentials
from keystead.core.identities.session import StsSession
from keystead.core.identities.size_quotas import is_addition_to_full_store
from keystead.core.identities.store import (
    IdentityStore,
    SealingKeyPurpose,
    SealingKeys,
    TrustedAuthenticationServices,
    needs_new_session_key,
)
from keystead.core.identities.store_index import IdentityStoreIndex
from keystead.core.ports import Disk, Randomness
from keystead.errors import ForbiddenError, FormatError, SealError
from keystead.identifiers import AccountId, root_arn
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.secret import Secret
from keystead.services.authentication.access_key_generation import generate_access_key, generate_id
from keystead.services.authentication.session_tokens import seal_session
from keystead.services.authentication.snapshot import AccessKeyHolder, Credential, CredentialSnapshot
from keystead.services.authentication.store_codec import StoreCodec
from keystead.services.authentication.store_file import IdentityStoreFile

MAX_RELOADS_AFTER_FAILED_LOOKUPS: Final = 32
"""Limit for file reads caused by unknown credentials between two refreshes, so that bogus requests stay cheap."""


class CredentialReader(Protocol):
    """Looks up credentials."""

    has_missed_change: bool
    """Set when a lookup fails while the file is newer than the loaded version. The caller resets it."""

    @property
    def is_outdated(self) -> bool:
        """Whether the store is known to lack changes, so that it must authenticate nobody."""

    async def load_newest(self) -> None:
        """Wait until the newest version of the identity store has been loaded from disk."""

    def find(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return the credential; None if the access key is unknown or does not belong to the session."""

    def find_deactivated(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return a deactivated access key, or a session that came from one. The result must only be audited."""

    def find_existing_principals(self, named: Collection[str]) -> dict[str, str]:
        """Return the unique id of each named principal that exists, by ARN."""

    def get_account_policies(self, account: AccountId) -> tuple[str, ...]:
        """Return the service control policies of an account, as JSON."""

    def find_certificate_holder(self, fingerprint: bytes, now: int) -> AccessKeyHolder | None:
        """Return the user of a client certificate; None if the certificate is unknown, revoked or expired."""

    def list_certificates(self, now: int) -> tuple[bytes, ...]:
        """Return the client certificates that are valid now, in DER and sorted."""


class IdentityStoreCache:
    """Caches the two latest versions of the identity store, so that a process decodes and indexes each only once."""

    def __init__(self) -> None:
        """Start empty."""
        self.codec: Final = StoreCodec()
        self._recent: tuple[CredentialSnapshot, ...] = ()

    def find(self, sealed: bytes) -> CredentialSnapshot | None:
        """Return the cached, decrypted form of the encrypted identity store ``sealed``; None if it is not cached."""
        return next((snapshot for snapshot in self._recent if snapshot.sealed == sealed), None)

    def add(self, sealed: bytes, stored: IdentityStore) -> CredentialSnapshot:
        """Build and cache a new snapshot. The previous one stays cached, because auditing a change compares the two."""
        snapshot = CredentialSnapshot(sealed, stored, self._recent[0] if self._recent else None)
        self._recent = (snapshot, *self._recent[:1])
        return snapshot


class CredentialStore(CredentialReader):
    """The encrypted identity store, and the STS sessions of its users and roles. Safe to read from any thread."""

    def __init__(
        self,
        disk: Disk,
        randomness: Randomness,
        cache: IdentityStoreCache | None = None,
        read_file_stamp: Callable[[], object] | None = None,
    ) -> None:
        """Open the identity store. The first start creates its key.

        ``read_file_stamp`` returns, in constant time, a value that changes whenever the file is replaced. If it is
        given, a failed lookup never loads the file: it sets ``has_missed_change``, and the caller awaits
        ``load_newest``.

        Raises SealError or FormatError if a file was tampered with, in which case the service must not start.
        """
        self._randomness = randomness
        self._cache = cache or IdentityStoreCache()
        self._store_file = IdentityStoreFile(disk, randomness, self._cache.codec, self._cache.add)
        self._read_file_stamp = read_file_stamp
        self._loaded_stamp = None if read_file_stamp is None else read_file_stamp()
        self._loading = threading.Lock()
        self._extra_reads = MAX_RELOADS_AFTER_FAILED_LOOKUPS
        self._snapshot = self._open_snapshot(self.file.read_ciphertext())
        self.is_lagging = False
        """Whether the store is missing, or lacks the changes of a serving host."""
        self.has_forgotten_users = False
        """Whether the store lacks changes that the backup target has."""
        self.has_missed_change = False

    @property
    def is_outdated(self) -> bool:
        """Whether the store is known to lack changes, so that it must authenticate nobody."""
        return self.is_lagging or self.has_forgotten_users

    @property
    def identities(self) -> Identities:
        """The users and roles, with their secret access keys. Reloads the identity store if it has changed on disk."""
        return self.current.identities

    @property
    def current(self) -> IdentityStore:
        """The whole identity store, with secret access keys. Reloads the store if it has changed on disk."""
        self._load_if_changed()
        return self._snapshot.stored

    @property
    def identity_index(self) -> IdentityStoreIndex:
        """The lookup tables for the users, roles and policies that are currently in memory."""
        return self._snapshot.index

    @property
    def contents_without_secrets(self) -> IdentityStore:
        """The loaded version of the store, without secret access keys."""
        return self._snapshot.index.stored

    @property
    def keys_and_settings(self) -> IdentityStore:
        """The loaded store without its users and roles: encryption keys, identity providers and the other fields."""
        return self._snapshot.without_identities

    @property
    def registry_keys(self) -> SealingKeys:
        """The stored keys that encrypt the key store registry, newest first."""
        snapshot = self._snapshot
        # Without a file, the keys exist only in this process, and no other host would ever get them.
        return () if snapshot.sealed is None else snapshot.without_identities.key_store_keys

    @property
    def has_rotatable_keys(self) -> bool:
        """Whether the identity store's encryption keys can be rotated.

        The legacy format has only a single, fixed key.
        """
        return self.file.has_key_id_in_header(self._snapshot.sealed)

    def decrypt_identity_store(self, sealed: bytes, key: Secret | None = None) -> IdentityStore:
        """Decrypt and decode an encrypted identity store; raises FormatError, SealError.

        By default, this host's own key is used. Pass ``key`` to use a key that this host has not stored.
        """
        if key is None:
            return self._open_snapshot(sealed).stored
        return self._cache.add(sealed, self._store_file.decrypt_identity_store(sealed, key)).stored

    def seal(self, stored: IdentityStore, generation: int, new_key: Secret | None) -> bytes:
        """Encrypt an identity store under the current key or a new one, without writing it to disk."""
        return self._store_file.seal(stored, generation, new_key)

    def set_before_write_hook(self, finalize: Callable[[IdentityStore], IdentityStore]) -> None:
        """Register a function that can modify the identity store just before each write.

        This hook is used to add the store's change history and the current position of the audit trail.
        """
        self._store_file.finalize = finalize

    def read_services_trusted_with_keys(self, sealed: bytes) -> TrustedAuthenticationServices | None:
        """Decrypt an identity store, and return its list of the services that may have its encryption keys.

        Returns None for the legacy format, which has no such list.
        """
        return self.decrypt_identity_store(sealed).holders if self.file.has_key_id_in_header(sealed) else None

    @property
    def file(self) -> SealedFile:
        """The encrypted file of the identity store, for sharing it with other hosts."""
        return self._store_file.file

    def refresh(self) -> bool:
        """Reload the identity store if it has changed on disk. Return True if it was reloaded.

        Raises SealError or FormatError if the file was tampered with. In that case, the previously loaded version stays
        in use.
        """
        self._extra_reads = MAX_RELOADS_AFTER_FAILED_LOOKUPS
        return self._load_if_changed()

    async def load_newest(self) -> None:
        """Wait until the newest version of the identity store has been loaded from disk.

        The loading runs on a worker thread.
        """
        if self._read_file_stamp is None or self._read_file_stamp() != self._loaded_stamp:
            with suppress(FormatError, SealError, OSError):  # the periodic refresh reports it
                await asyncio.to_thread(self.refresh)

    def replace_identities(self, identities: Identities) -> None:
        """Store these identities durably. The caller must hold the directory's lock."""
        self.save_new_version(replace(self.current, identities=identities))

    def save_new_version(self, stored: IdentityStore) -> None:
        """Write a new version of the store durably. The caller must hold the directory's lock."""
        size = len(self.file.ciphertext or b"")
        if is_addition_to_full_store(size, self.current, stored):
            raise ForbiddenError(
                f"nothing was changed, because the identity store is full with {size} bytes",
                "remove users, roles or policies that are no longer needed",
            )
        self._store_file.save_new_version(stored)
        self._load_if_changed()

    def replace_keys(
        self, purposes: Iterable[SealingKeyPurpose], now: int, *, revoke_sessions: bool = False, after_version: int = 0
    ) -> None:
        """Durably replace the encryption keys that ``purposes`` selects, such as the key for session tokens.

        The caller must hold the directory's lock. If the key for session tokens is replaced, root and MFA sessions end
        (``core.identities.session.is_usable``). Other sessions stay valid unless ``revoke_sessions`` is set.
        """
        self._store_file.replace_keys(
            self.current, purposes, now, revoke_sessions=revoke_sessions, after_version=after_version
        )
        self._load_if_changed()

    def save_keys_and_settings(self, updated: IdentityStore, now: int, *, replace_all: bool) -> None:
        """Save ``updated`` as the new identity store, but keep the current users and roles.

        If ``replace_all`` is set, all encryption keys are replaced. Otherwise, the key for session tokens is rotated if
        it has reached its maximum age.
        """
        stored = replace(updated, identities=self.identities)
        if replace_all:
            self._store_file.replace_keys(stored, SealingKeyPurpose, now)
        elif needs_new_session_key(stored, now):
            self._store_file.rotate_session_key(stored, now)
        else:
            self._store_file.save_new_version(stored)
        self._load_if_changed()

    def revoke_sessions(self, name: str, before: int, now: int) -> None:
        """Durably revoke all STS sessions that derive from ``name`` and began before the time ``before``.

        The caller must hold the directory's lock, and ``has_rotatable_keys`` must be true.
        """
        stored = self.current
        self.save_new_version(replace(stored, ended=add_revocation(stored.ended, name, before, now)))

    def restore_old_version(self, older: IdentityStore, after_version: int, now: int) -> list[str]:
        """Durably restore the identities and policies of an older version of the identity store.

        They are written as a new version with new encryption keys. Its version number is greater than
        ``after_version``. A host without a store takes all of the older one, because nothing else has the keys that
        open its buckets and key stores. Credentials that were revoked since are left out, and their names returned.
        """
        present = self.current
        has_store = self.file.ciphertext is not None
        base = present if has_store else older
        older, still_revoked = remove_revoked_credentials(older, present) if has_store else (older, [])
        ended = revoke_old_sessions_on_reactivation(base.ended, present.identities, older.identities, now)
        stored = replace(base, identities=older.identities, policies=older.policies, ended=ended)
        self._store_file.replace_keys(stored, SealingKeyPurpose, now, after_version=after_version)
        self._load_if_changed()
        return still_revoked

    def find(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return the credential; None if the access key is unknown or does not belong to the session."""
        snapshot = self._snapshot
        found = snapshot.find(access_key_id, session_token)
        if found is None and self._check_for_change(snapshot):
            found = self._snapshot.find(access_key_id, session_token)
        return found

    def find_deactivated(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return a deactivated access key, or a session that came from one. The result must only be audited."""
        found = self._snapshot.find_deactivated(access_key_id, session_token)
        if found is None or self._read_file_stamp is None:
            return found
        # After a missed change, which may have activated the key, the request is authenticated again.
        return found if self._read_file_stamp() == self._loaded_stamp else None

    def find_existing_principals(self, named: Collection[str]) -> dict[str, str]:
        """Return the unique id of each named principal that exists, by ARN."""
        snapshot = self._snapshot
        found = snapshot.index.names.find_existing(named)
        if len(found) < len(named) and self._check_for_change(snapshot):
            found = self.identity_index.names.find_existing(named)
        return found

    def get_account_policies(self, account: AccountId) -> tuple[str, ...]:
        """Return the service control policies of an account, as JSON."""
        return self._snapshot.get_account_policies(account)

    def find_certificate_holder(self, fingerprint: bytes, now: int) -> AccessKeyHolder | None:
        """Return the user of a client certificate; None if the certificate is unknown, revoked or expired."""
        snapshot = self._snapshot
        found = snapshot.find_certificate_holder(fingerprint, now)
        if found is None and self._check_for_change(snapshot):
            found = self._snapshot.find_certificate_holder(fingerprint, now)
        return found

    def list_certificates(self, now: int) -> tuple[bytes, ...]:
        """Return the client certificates that are valid now, in DER and sorted."""
        return tuple(sorted([entry.der for _, entry in self._snapshot.certificates.values() if now < entry.expires]))

    def collect_certificate_samples(self) -> Iterator[Sample]:
        """Yield the validity of each KMIP client's certificate that expires first, even if it has expired."""
        users = {user.arn: user for user, _ in self._snapshot.certificates.values()}
        for arn, user in users.items():
            from keystead.primitives.certificates import read_der_validity  # noqa: PLC0415 - slow to import

            first = min(user.certificates, key=lambda entry: entry.expires)
            yield metrics.KMIP_CERTIFICATE_EXPIRY_METRIC.sample(first.expires / 1000, arn)
            yield metrics.KMIP_CERTIFICATE_LIFETIME_METRIC.sample(read_der_validity(first.der).lifetime, arn)

    def collect_job_samples(self) -> Iterator[Sample]:
        """Yield a sample for each job create or erase that lets its holder destroy keys that it should not."""
        for identity in self._snapshot.index.stored.identities:
            if prefix := find_unguarded_prefix(identity):
                yield metrics.UNGUARDED_CREATOR_METRIC.sample(1, identity.arn, prefix)
            for scope in list_wide_erase_scopes(identity):
                yield metrics.WIDE_ERASER_METRIC.sample(1, identity.arn, scope.resource)

    def check_kmip_permissions(self, now: int) -> dict[str, bool]:
        """Map the ARN of each KMIP client with a valid certificate to whether its policies may let it get objects."""
        snapshot = self._snapshot
        holders = [snapshot.find_certificate_holder(fingerprint, now) for fingerprint in snapshot.certificates]
        return {holder.principal: may_get_objects(holder.attached) for holder in holders if holder and holder.attached}

    def create_root_user(
        self, account: AccountId, policies: tuple[str, ...] = (), key: AccessKey | None = None
    ) -> tuple[str, str]:
        """Create and store an account's root user with an access key; return the key's id and secret.

        ``policies`` are the account's service control policies. The access key is random unless ``key`` is given.
        """
        arn, key = root_arn(account), key or self.generate_access_key("AKIA")
        root = Identity(arn, account, policies)
        self.replace_identities(add_access_key(put_identity(self.identities, root), arn, key))
        return key.id, key.secret.decode()

    def generate_access_key(self, prefix: str) -> AccessKey:
        """Return a random access key with the prefix ``AKIA`` (long-term) or ``ASIA`` (session)."""
        return generate_access_key(prefix, self._randomness)

    def generate_id(self, prefix: str) -> str:
        """Return a random unique id with this prefix."""
        return generate_id(prefix, self._randomness)

    def create_session_token(self, session: StsSession) -> str:
        """Encrypt a session into its session token. The service itself stores nothing about a session."""
        return seal_session(session, self.keys_and_settings.session_keys, self._randomness)

    def _check_for_change(self, searched: CredentialSnapshot) -> bool:
        """Return whether the identity store has changed on disk.

        Called after a failed lookup, so that new credentials work at once.
        """
        if self._read_file_stamp is not None:
            self.has_missed_change |= self._read_file_stamp() != self._loaded_stamp
        elif self._extra_reads:
            self._extra_reads -= 1
            with suppress(FormatError, SealError, OSError):
                self._load_if_changed()
        return self._snapshot is not searched

    def _load_if_changed(self) -> bool:
        # The lock keeps a slow thread from replacing a newer snapshot with an older one.
        with self._loading:
            stamp = None if self._read_file_stamp is None else self._read_file_stamp()
            try:
                if self.file.ciphertext == self._snapshot.sealed:
                    return False
                self._snapshot = self._open_snapshot(self.file.read_ciphertext())
                return True
            finally:
                # Also after a failure, or every failed lookup would wait for another attempt to load the same file.
                self._loaded_stamp = stamp

    def _open_snapshot(self, sealed: bytes | None) -> CredentialSnapshot:
        if sealed is None:
            return CredentialSnapshot(None, self._store_file.create_empty())
        return self._cache.find(sealed) or self._cache.add(sealed, self._store_file.decrypt_identity_store(sealed))
