"""The credentials of one version of the identity store.

A worker thread builds a snapshot, and the thread that authenticates requests only looks things up in it. Every cache of
credentials is part of a snapshot, so no cached result outlives the version that it came from.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.client_certificates import index_certificates
from keystead.core.identities.managed_policies import resolve_managed_policies
from keystead.core.identities.principals import AccessKey, ClientCertificate, Identity, LongTermKey
from keystead.core.identities.session import (
    StsSession,
    build_credential_conditions,
    collect_caller_id_and_policies,
    describe_access_keys,
    format_principal_arn,
    is_usable,
)
from keystead.core.identities.splice import diff_tuples
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.store_index import IdentityStoreIndex
from keystead.core.protocols.proof import IdentityPolicyClaims, estimate_policy_texts_bytes
from keystead.errors import FormatError, SealError
from keystead.identifiers import AccountId, PrincipalArn
from keystead.primitives.cache import Cache, estimate_strings_bytes
from keystead.primitives.digest import Mac
from keystead.primitives.secret import Secret
from keystead.services.authentication.session_tokens import open_session_token

_CREDENTIAL_BYTES: Final = 1_500
"""The memory of a credential without its holder and session."""


class AccessKeyHolder(msgspec.Struct, frozen=True, eq=False):
    """The owner of an access key, as described to the modules. Compared by object identity, which is fast."""

    principal: PrincipalArn
    account: AccountId
    attached: IdentityPolicyClaims | None
    context: Mapping[str, str]
    """Policy condition keys that depend on the credential."""
    account_policies: tuple[str, ...]
    default_key: str = ""
    """The default KMS key of this user or role, or else that of its account."""
    access_keys: Mapping[str, str] = {}
    """The access keys to audit. They are not in ``context``, where another account's policy could probe them."""

    @property
    def memory_bytes(self) -> int:
        """An upper estimate."""
        texts = (self.principal, self.default_key, *self.context, *self.context.values())
        return 700 + estimate_strings_bytes(texts) + estimate_policy_texts_bytes(self.attached, self.account_policies)


class Credential(msgspec.Struct, frozen=True, kw_only=True):
    """An access key and its holder. ``repr`` does not show the secret."""

    access_key_id: str
    secret: Secret
    """The secret access key, ASCII; empty for an asymmetric access key."""
    holder: AccessKeyHolder
    public: bytes = b""
    """The public key of an asymmetric access key; else empty."""
    mfa_time: int | None = None
    """Time of multi-factor authentication, in milliseconds since the epoch; None without it."""
    valid_from: int = 0
    """Milliseconds since the epoch; 0 for long-term credentials."""
    expires: int | None = None
    """Milliseconds since the epoch; None for long-term credentials."""
    session: StsSession | None = None
    """The session, without its secret; None for long-term credentials."""
    signing_keys: Cache[bytes, Mac] = msgspec.field(default_factory=lambda: Cache("signing_keys"))
    """Cache of the keys that are derived from ``secret``, by credential scope."""


class CredentialSnapshot:
    """Looks up access keys and sessions in constant time, on any thread."""

    def __init__(self, sealed: bytes | None, stored: IdentityStore, previous: CredentialSnapshot | None = None) -> None:
        """``stored`` is the decoded content of the encrypted file ``sealed``, which is None before the first change.

        The lookup tables of the ``previous`` snapshot are reused for the entries that have not changed.
        """
        before, index = (
            (IdentityStore(), IdentityStoreIndex()) if previous is None else (previous.stored, previous.index)
        )
        self.sealed: Final = sealed
        self.stored: Final[IdentityStore] = stored
        self.index: Final[IdentityStoreIndex] = index.apply_change(before, stored)
        self.without_identities: Final = replace(stored, identities=())
        """All fields of the store except the identities."""
        self.key_owners: Final[dict[str, Identity]] = diff_tuples(before.identities, stored.identities).apply_to_dict(
            {} if previous is None else previous.key_owners,
            lambda identity: [(key.id, identity) for key in identity.keys],
        )
        """The identity of each access key, active or not, by access key id."""
        self._long_term: Cache[str, Credential] = Cache("credentials")
        self._sessions: Cache[bytes, Credential] = Cache("credentials")
        self._certificate_holders: dict[bytes, AccessKeyHolder] = {}

    @cached_property
    def certificates(self) -> Mapping[bytes, tuple[Identity, ClientCertificate]]:
        """The certificates of KMIP clients with their users, by fingerprint. Built on first use."""
        return index_certificates(self.index.stored.identities)

    def find_certificate_holder(self, fingerprint: bytes, now: int) -> AccessKeyHolder | None:
        """Return the user of a client certificate; None if the certificate is unknown or has expired."""
        found = self.certificates.get(fingerprint)
        if found is None or found[1].expires <= now:
            return None
        if fingerprint not in self._certificate_holders:
            self._certificate_holders[fingerprint] = self._build_access_key_holder(found[0])
        return self._certificate_holders[fingerprint]

    def find(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Look up a long-term access key, or the temporary one in ``session_token`` if a token is given.

        Returns None if the access key is unknown, or if the token is invalid or belongs to another access key.
        """
        if session_token is None:
            return self._long_term.get(access_key_id) or self._load_access_key(access_key_id)
        found = self._sessions.get(session_token) or self._open_session(session_token)
        return found if found is not None and found.access_key_id == access_key_id else None

    def find_deactivated(self, access_key_id: str, session_token: bytes | None) -> Credential | None:
        """Look up a deactivated access key, or a session that came from one. The result must only be audited."""
        if session_token is None:
            found = self._find_access_key(access_key_id, active=False)
            return None if found is None else self._build_credential(*found)
        opened = self._decrypt_session(session_token)
        if opened is None:
            return None
        session, identity = opened
        if session.key.id != access_key_id or self._find_access_key(session.origin, active=False) is None:
            return None
        return self._build_credential(session.key, identity, session)

    def get_account_policies(self, account: AccountId) -> tuple[str, ...]:
        """Return the service control policies of an account, as JSON."""
        root = self.index.root_users.get(account)
        return () if root is None else resolve_managed_policies(root, self.index.policy_texts).policies

    def _find_access_key(self, access_key_id: str, *, active: bool) -> tuple[AccessKey, Identity] | None:
        identity = self.key_owners.get(access_key_id)
        if identity is None:
            return None
        key = next(key for key in identity.keys if key.id == access_key_id)
        return (key, identity) if key.active == active else None

    def _load_access_key(self, access_key_id: str) -> Credential | None:
        found = self._find_access_key(access_key_id, active=True)
        if found is None:
            return None
        credential = self._build_credential(*found)
        return self._long_term.put(access_key_id, credential, _CREDENTIAL_BYTES + credential.holder.memory_bytes)

    def _decrypt_session(self, token: bytes) -> tuple[StsSession, Identity] | None:
        try:
            session, key = open_session_token(token, self.stored.session_keys)
        except FormatError, SealError:
            return None
        identity = self.index.identities.get(session.arn)
        if (
            identity is None
            or identity.unique_id != session.unique_id
            or not is_usable(session, identity, key.retired_at)
        ):
            return None
        return session, identity

    def _open_session(self, token: bytes) -> Credential | None:
        opened = self._decrypt_session(token)
        if opened is None:
            return None
        session, identity = opened
        if self.index.revocation_checker.is_revoked(session):
            return None
        credential = self._build_credential(session.key, identity, session)
        # The session has a second copy of the holder's tags.
        return self._sessions.put(
            token, credential, _CREDENTIAL_BYTES + 2 * (len(token) + credential.holder.memory_bytes)
        )

    def _build_access_key_holder(self, identity: Identity, session: StsSession | None = None) -> AccessKeyHolder:
        identity, root = (
            resolve_managed_policies(identity, self.index.policy_texts),
            self.index.root_users.get(identity.account),
        )
        return AccessKeyHolder(
            format_principal_arn(identity, session),
            identity.account,
            collect_caller_id_and_policies(identity, session),
            build_credential_conditions(identity, session),
            self.get_account_policies(identity.account),
            identity.default_key or ("" if root is None else root.default_key),
        )

    def _build_credential(self, key: AccessKey, identity: Identity, session: StsSession | None = None) -> Credential:
        holder = self._build_access_key_holder(identity, session)
        return Credential(
            access_key_id=key.id,
            secret=Secret.from_buffer(bytearray(key.secret)),
            holder=replace(holder, access_keys=describe_access_keys(key.id, session)),
            public=key.public if isinstance(key, LongTermKey) else b"",
            mfa_time=session.issued if session is not None and session.second_factor else None,
            valid_from=0 if session is None else session.issued,
            expires=None if session is None else session.expires,
            session=None if session is None else replace(session, key=replace(session.key, secret=b"")),
        )
