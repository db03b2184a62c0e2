"""Credentials: access keys and principals, in a register that is sealed under this service's own key."""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from keystead.core.identities.managed_policies import effective
from keystead.core.identities.register import (
    AccessKey,
    Identity,
    PrincipalNames,
    Register,
    add_access_key,
    put_identity,
)
from keystead.core.identities.sealing_keys import Holders, Purpose, StoredRegister, needs_new_session_key
from keystead.core.identities.session import StsSession, attached_claims, is_usable, request_context, session_principal
from keystead.core.identities.session_ends import SessionEnds, end_revived_sessions, with_ended
from keystead.core.ports import Disk, Randomness
from keystead.core.protocols.proof import AttachedClaims
from keystead.errors import FormatError, SealError
from keystead.identifiers import AccountId, PrincipalArn, root_arn
from keystead.persistence.sealed_file import SealedFile
from keystead.primitives.digest import Mac
from keystead.primitives.secret import Secret
from keystead.services.authentication.new_access_key import new_access_key, new_id
from keystead.services.authentication.sealed_register import SealedRegister
from keystead.services.authentication.session_tokens import open_session, seal_session

K = TypeVar("K", bound=AccessKey)
_SESSIONS: Final = 4_096
"""Limit for opened sessions in the cache."""
MAX_EXTRA_READS: Final = 32
"""Limit for reading the file because of unknown credentials, between two ``refresh``: made-up ones must stay cheap."""


class AccessKeyHolder(msgspec.Struct, frozen=True, eq=False):
    """The holder of an access key, as proofs describe it. Compared by identity, which is fast."""

    principal: PrincipalArn
    account: AccountId
    attached: AttachedClaims | None
    context: Mapping[str, str]
    """Policy condition keys that depend on the credential."""
    account_policies: tuple[str, ...]
    default_key: str = ""
    """Its own default key, or else that of its account."""


class Credential(msgspec.Struct, frozen=True, kw_only=True):
    """An access key and its holder. ``repr`` does not show the secret."""

    access_key_id: str
    secret: Secret
    """The secret access key, ASCII; empty for an asymmetric access key."""
    holder: AccessKeyHolder
    public: bytes = b""
    """The public key of an asymmetric access key; else empty."""
    second_factor: int | None = None
    """Time of multi-factor authentication, in milliseconds since the epoch; None without it."""
    begins: int = 0
    """Milliseconds since the epoch; 0 for long-term credentials."""
    expires: int | None = None
    """Milliseconds since the epoch; None for long-term credentials."""
    session: StsSession | None = None
    """The session, without its secret; None for long-term credentials."""
    signing_keys: dict[bytes, Mac] = {}
    """Cache of the keys that are derived from ``secret``, by credential scope."""


class CredentialReader(Protocol):
    """Looks up credentials."""

    def find(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return the credential; None if the access key is unknown or does not belong to the session."""

    def existing(self, named: Collection[str]) -> dict[str, str]:
        """Return the unique ids of those principals that exist, by ARN."""

    def account_policies(self, account: AccountId) -> tuple[str, ...]:
        """Return the policies that limit all principals of an account, as JSON."""


class SealedCredentials(CredentialReader):
    """Credentials in the sealed register, and those of sessions."""

    def __init__(self, disk: Disk, randomness: Randomness) -> None:
        """Open the register; the first start creates its key.

        Raises SealError or FormatError if a file was tampered with: the service must not start then.
        """
        self._randomness = randomness
        self._sealed = SealedRegister(disk, randomness)
        self._identities: dict[str, Identity] = {}
        """By ARN, as proofs describe them, without secret access keys, so that each one is in memory once."""
        self._accounts: dict[AccountId, Identity] = {}
        """The root users, which have what applies to their whole account."""
        self._names = PrincipalNames(())
        self._long_term: dict[str, Credential] = {}
        self._sessions: dict[bytes, Credential] = {}
        self._extra_reads = MAX_EXTRA_READS
        self._use(self._sealed.load())

    @property
    def register(self) -> Register:
        """The stored register, with secrets."""
        return self._sealed.load().identities

    @property
    def stored(self) -> StoredRegister:
        """All that the stored register contains, with secrets."""
        return self._sealed.load()

    @property
    def known(self) -> StoredRegister:
        """All that the register in memory contains, without secret access keys."""
        return self._known

    @property
    def keys(self) -> StoredRegister:
        """All that the register contains beside identities."""
        return self._keys

    @property
    def has_own_keys(self) -> bool:
        """Whether the register has a format with keys of its own, and says who may have them."""
        return self.file.is_keyed(self.file.sealed)

    def opened(self, sealed: bytes) -> StoredRegister:
        """Return what a sealed register contains; raises FormatError, SealError."""
        return self._sealed.opened(sealed)

    def complete(self, completed: Callable[[StoredRegister], StoredRegister]) -> None:
        """Have each register completed before it is stored."""
        self._sealed.completed = completed

    def holders_in(self, sealed: bytes) -> Holders | None:
        """Return who may have the keys of a sealed register; None if its format does not say."""
        return self.opened(sealed).holders if self.file.is_keyed(sealed) else None

    @property
    def file(self) -> SealedFile:
        """The file with the register, for sharing it with other hosts."""
        return self._sealed.file

    def refresh(self) -> bool:
        """Load the register if it has changed; return whether it has.

        Raises SealError or FormatError if the file was tampered with; the loaded register stays in use then.
        """
        self._extra_reads = MAX_EXTRA_READS
        return self._refreshed()

    def replace(self, register: Register) -> None:
        """Store another register, durably. The caller must hold the lock of the directory."""
        self.store(replace(self._sealed.load(), identities=register))

    def store(self, stored: StoredRegister) -> None:
        """Store all that the register is to contain, durably. The caller must hold the lock of the directory."""
        self._sealed.store(stored)
        self._use(stored)

    def replace_keys(self, purposes: Iterable[Purpose], now: int, *, end_sessions: bool = False) -> None:
        """Replace the keys for these purposes, durably. The caller must hold the lock of the directory.

        Sessions that were opened before stay valid as ``core.identities.session.is_usable`` says, or end.
        """
        self._use(self._sealed.replace_keys(self._sealed.load(), purposes, now, end_sessions=end_sessions))

    def keep(self, keys: StoredRegister, now: int, *, replaced: bool) -> None:
        """Store what the register is to contain beside identities, with new keys if they are to be ``replaced``.

        A key of sessions that is a month old is replaced anyway.
        """
        stored = replace(keys, identities=self.register)
        if replaced:
            self._use(self._sealed.replace_keys(stored, Purpose, now))
        elif needs_new_session_key(stored, now):
            self._use(self._sealed.renew_session_key(stored, now))
        else:
            self.store(stored)

    def end_sessions(self, name: str, before: int, now: int) -> None:
        """End all sessions that have this name in their past and began before a time, durably.

        The caller must hold the lock of the directory, and the register must have keys of its own.
        """
        stored = self._sealed.load()
        self.store(replace(stored, ended=with_ended(stored.ended, name, before, now)))

    def reinstate(self, older: StoredRegister, after: int, now: int) -> None:
        """Store identities and policies of an older register as the newest, durably.

        It gets a generation higher than ``after``, and new keys.
        """
        present = self._sealed.load()
        ended = end_revived_sessions(present.ended, present.identities, older.identities, now)
        stored = replace(present, identities=older.identities, policies=older.policies, ended=ended)
        self._use(self._sealed.replace_keys(stored, Purpose, now, after=after))

    def find(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Return the credential; None if the access key is unknown or does not belong to the session."""
        found = self._cached(access_key_id, session_token)
        if found is None and self.refresh_for_miss():
            found = self._cached(access_key_id, session_token)
        return found

    def existing(self, named: Collection[str]) -> dict[str, str]:
        """Return the unique ids of those principals that exist, by ARN."""
        found = self._names.existing(named)
        return self._names.existing(named) if len(found) < len(named) and self.refresh_for_miss() else found

    def account_policies(self, account: AccountId) -> tuple[str, ...]:
        """Return the policies that limit all principals of an account, as JSON."""
        root = self._accounts.get(account)
        return () if root is None else root.policies

    def create_root(self, account: AccountId) -> tuple[str, str]:
        """Create and store an access key for an account's root user; return its id and secret."""
        arn, key = root_arn(account), self.new_key("AKIA")
        self.replace(add_access_key(put_identity(self.register, Identity(arn, account)), arn, key))
        return key.id, key.secret.decode()

    def new_key(self, prefix: str) -> AccessKey:
        """Return a random access key: ``AKIA`` for a long-term one, ``ASIA`` for a session's."""
        return new_access_key(prefix, self._randomness)

    def new_id(self, prefix: str) -> str:
        """Return a random unique id with this prefix."""
        return new_id(prefix, self._randomness)

    def token(self, session: StsSession) -> str:
        """Return the token of a session. Nothing else is stored of a session."""
        return seal_session(session, self._keys.session_keys, self._randomness)

    def _cached(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        if session_token is None:
            return self._long_term.get(access_key_id)
        found = self._sessions.get(session_token) or self._opened(session_token)
        return found if found is not None and found.access_key_id == access_key_id else None

    def refresh_for_miss(self) -> bool:
        """Load the register if it has changed, so that what is new works at once; return whether it has.

        Does nothing if too many asked for what does not exist.
        """
        if self._extra_reads:
            self._extra_reads -= 1
            with suppress(FormatError, SealError, OSError):
                return self._refreshed()
        return False

    def _refreshed(self) -> bool:
        stored = self._sealed.load_if_changed()
        if stored is not None:
            self._use(stored)
        return stored is not None

    def _use(self, stored: StoredRegister) -> None:
        register = effective(stored.identities, stored.policies)
        self._keys = replace(stored, identities=())
        self._identities = {identity.arn: _without_secrets(identity) for identity in register}
        self._known = replace(stored, identities=tuple(map(_without_secrets, stored.identities)))
        self._accounts = {identity.account: identity for identity in register if identity.kind == "root"}
        self._names = PrincipalNames(register)
        self._long_term = {
            key.id: replace(self._credential(key, identity), public=key.public)
            for identity in register
            for key in identity.keys
            if key.active
        }
        self._session_ends = SessionEnds(
            register, self._long_term, stored.ended, [issuer.name for issuer in stored.issuers]
        )
        self._sessions.clear()

    def _opened(self, token: bytes) -> Credential | None:
        try:
            session, key = open_session(token, self._keys.session_keys)
        except (FormatError, SealError):
            return None
        identity = self._identities.get(session.arn)
        if identity is None or identity.unique_id != session.unique_id or not is_usable(session, identity, key.closed):
            return None
        if self._session_ends.has_ended(session):
            return None
        if len(self._sessions) >= _SESSIONS:
            self._sessions.clear()
        return self._sessions.setdefault(token, self._credential(session.key, identity, session))

    def _credential(self, key: AccessKey, identity: Identity, session: StsSession | None = None) -> Credential:
        account = self._accounts.get(identity.account)
        return Credential(
            access_key_id=key.id,
            secret=Secret.from_buffer(bytearray(key.secret)),
            holder=AccessKeyHolder(
                session_principal(identity, session),
                identity.account,
                attached_claims(identity, session),
                request_context(identity, session),
                self.account_policies(identity.account),
                identity.default_key or ("" if account is None else account.default_key),
            ),
            second_factor=session.issued if session is not None and session.second_factor else None,
            begins=0 if session is None else session.issued,
            expires=None if session is None else session.expires,
            session=None if session is None else replace(session, key=_without_secret(session.key)),
        )


def _without_secrets(identity: Identity) -> Identity:
    return replace(identity, keys=tuple(map(_without_secret, identity.keys)))


def _without_secret(key: K) -> K:
    return replace(key, secret=b"")
