"""Grants sessions to operators, and opens their operator key tokens (``spec/operator-key-token.md``).

Modules store no sessions. An *operator key token* carries the session key, its owner and its expiry, sealed under a
domain key, so a session is valid at every module of the domain until it expires.

A *voucher* is the operator key token of an authentication service, which the front end sends along with the requests.
From the session key inside, the module derives the key that verifies *proofs*: that service's statements that a client
signed a request. The front end cannot decrypt the voucher, so it cannot forge proofs (M5).
"""

from dataclasses import dataclass, field
from typing import Final

import msgspec

from keystead.core.domain.state import DomainState, Permission
from keystead.core.encoding import Milliseconds, OperatorIdField, StrictCodec
from keystead.core.ports import Buffer, Randomness
from keystead.core.protocols.module_session.connection import SessionOperatorAndExpiry
from keystead.core.protocols.module_session.handshake import SESSION_LIFETIME_MS, GrantedSession, VerifiedHello
from keystead.core.protocols.proof import derive_authentication_mac_key
from keystead.core.tokens.envelope import SealedContentType, join_length_prefixed
from keystead.errors import FormatError, NoDomain, SealError, UnknownVoucher
from keystead.identifiers import DomainId, OperatorId
from keystead.primitives.digest import Mac
from keystead.primitives.secret import Secret
from keystead.services.security_module.membership.domain_keys import DomainKeys

SESSION_KEY_BYTES: Final = 32
MAX_CACHED_SESSIONS: Final = 1024
"""Beyond this, the oldest session is evicted."""
_REQUEST_MAC_KEY_BYTES: Final = 32


class SessionTokenClaims(msgspec.Struct, frozen=True, array_like=True):
    """The owner of a session and its lifetime."""

    operator: OperatorIdField
    issued: Milliseconds
    expires: Milliseconds


_CLAIMS_CODEC: Final[StrictCodec[SessionTokenClaims]] = StrictCodec(SessionTokenClaims, "the claims of a session")


def build_associated_data(domain: DomainId) -> bytes:
    """Return the associated data that binds an encrypted session token to its domain."""
    return join_length_prefixed(domain)


def encode_session_token_plaintext(session_key: Buffer, claims: SessionTokenClaims) -> bytearray:
    """Encode the session key and the claims as the plaintext of a session token, in a buffer that the caller wipes."""
    encoded_claims = _CLAIMS_CODEC.encode(claims)
    packed = bytearray(SESSION_KEY_BYTES + len(encoded_claims))
    packed[:SESSION_KEY_BYTES] = session_key
    packed[SESSION_KEY_BYTES:] = encoded_claims
    return packed


def unpack_claims(packed: Buffer) -> SessionTokenClaims:
    """Return the session's owner and lifetime from a decrypted session token; raises FormatError."""
    return _CLAIMS_CODEC.decode(bytes(memoryview(packed)[SESSION_KEY_BYTES:]))


@dataclass(frozen=True, slots=True)
class OpenedSession:
    """A decrypted session token (operator key token). Cached until the session expires or the domain changes."""

    owner: SessionOperatorAndExpiry
    key: Secret = field(repr=False, compare=False)
    proofs: Mac = field(repr=False, compare=False)
    """Verifies this operator's proofs of authenticated requests, if the operator is an authentication service."""


class SessionManager:
    """Grants sessions to operators, and verifies their session tokens. Owned by the event loop."""

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness) -> None:
        """Start without a domain."""
        self._domain_keys = domain_keys
        self._randomness = randomness
        self._state: DomainState | None = None
        self._vouch_operators: frozenset[OperatorId] = frozenset()
        self._opened: dict[bytes, OpenedSession] = {}

    def set_domain_state(self, state: DomainState) -> None:
        """Switch to a new domain state, and clear the session cache."""
        self._state = state
        self._vouch_operators = frozenset(state.get_operators_with_permission(Permission.VOUCH))
        self._opened.clear()

    def create_session(self, admitted: VerifiedHello, now: int) -> GrantedSession:
        """Create a session for a client whose handshake has been verified.

        Raises NoDomain if the module has no domain key with which to encrypt the session token.
        """
        session_key = Secret.random(SESSION_KEY_BYTES, self._randomness)
        expires = now + SESSION_LIFETIME_MS
        packed = encode_session_token_plaintext(session_key.view, SessionTokenClaims(admitted.operator, now, expires))
        token = self._domain_keys.seal_and_wipe(
            SealedContentType.OPERATOR_KEY_TOKEN, packed, build_associated_data(self._domain.domain_id)
        )
        return GrantedSession(session_key=session_key, operator_key_token=token, expires=expires)

    def open(self, token: bytes, now: int) -> OpenedSession:
        """Decrypt a session token, and return the session that it describes.

        Does not check the expiry. Raises FormatError, SealError, NoDomain.
        """
        opened = self._opened.get(token)
        if opened is None:
            opened = self._decrypt_token(token)
            if opened.owner.expires > now:
                self._cache_session(token, opened, now)
        return opened

    def open_authentication_session(self, token: bytes, now: int) -> Mac:
        """Return the HMAC object that verifies which requests an authentication service has authenticated.

        ``token`` is that service's encrypted session token. Raises UnknownVoucher if the token is invalid or has
        expired, or if the domain does not allow the service to authenticate requests.
        """
        try:
            opened = self.open(token, now)
        except FormatError, SealError:
            raise UnknownVoucher(
                "cannot decrypt the session token that was issued to the authentication service"
            ) from None
        # Limits how long a stolen session key can be used to forge authenticated requests.
        if opened.owner.expires <= now:
            raise UnknownVoucher("the authentication service's session has expired")
        # Stops a front end (T3) from authenticating requests with its own session, and locks out a removed
        # authentication service.
        if opened.owner.operator not in self._vouch_operators:
            raise UnknownVoucher("the domain does not allow this service to authenticate requests (permission 'vouch')")
        return opened.proofs

    def _cache_session(self, token: bytes, opened: OpenedSession, now: int) -> None:
        """Cache an opened session. Expired ones are dropped first, then the oldest."""
        self._opened = {token: session for token, session in self._opened.items() if session.owner.expires > now}
        if len(self._opened) >= MAX_CACHED_SESSIONS:
            del self._opened[next(iter(self._opened))]
        self._opened[token] = opened

    @property
    def _domain(self) -> DomainState:
        if self._state is None:
            raise NoDomain("the module has not joined a domain yet")
        return self._state

    def _decrypt_token(self, token: bytes) -> OpenedSession:
        with self._domain_keys.decrypt_sealed_object(
            SealedContentType.OPERATOR_KEY_TOKEN, token, build_associated_data(self._domain.domain_id)
        ) as packed:
            claims = unpack_claims(packed.view)
            key = Secret.from_buffer(packed.view[:SESSION_KEY_BYTES])
        with Secret.zeros(_REQUEST_MAC_KEY_BYTES) as derived:
            derive_authentication_mac_key(key.view, derived.view)
            return OpenedSession(
                SessionOperatorAndExpiry(operator=claims.operator, expires=claims.expires), key, Mac(derived.view)
            )
