"""Grants sessions to operators, and opens their operator key tokens (``spec/operator-key-token.md``).

Modules store no sessions. An *operator key token* carries the session key, its owner and its expiry, sealed under a
domain key, so a session is valid at every module of the domain until it expires.

A *voucher* is the operator key token of an authentication service, which the front end sends along with the requests.
The module derives the key that verifies proofs from the session key inside. The front end cannot open the voucher, so
it cannot forge proofs (M5).
"""

from dataclasses import dataclass, field
from typing import Final

import msgspec

from keystead.core.domain.state import DomainState, Permission
from keystead.core.encoding import Milliseconds, OperatorIdField, StrictCodec
from keystead.core.ports import Buffer, Randomness
from keystead.core.protocols.module_session.connection import SessionOwner
from keystead.core.protocols.module_session.handshake import LIFETIME, GrantedSession, VerifiedHello
from keystead.core.protocols.proof import proof_key
from keystead.core.tokens.envelope import SealedClass, bound
from keystead.errors import FormatError, NoDomain, SealError, UnknownVoucher
from keystead.identifiers import DomainId, OperatorId
from keystead.primitives.digest import Mac
from keystead.primitives.secret import Secret
from keystead.services.security_module.membership.domain_keys import DomainKeys

SESSION_KEY_SIZE: Final = 32
CAPACITY: Final = 1024
"""Beyond this, the oldest session is evicted."""
_PROOF_KEY: Final = 32


class SessionClaims(msgspec.Struct, frozen=True, array_like=True):
    """The owner of a session and its lifetime."""

    operator: OperatorIdField
    issued: Milliseconds
    expires: Milliseconds


_claims: Final[StrictCodec[SessionClaims]] = StrictCodec(SessionClaims, "the claims of a session")


def binding(domain: DomainId) -> bytes:
    """Return the associated data of operator key tokens."""
    return bound(domain)


def content(session_key: Buffer, claims: SessionClaims) -> bytearray:
    """Return the plaintext of a token in a buffer that the caller wipes."""
    written = _claims.encode(claims)
    packed = bytearray(SESSION_KEY_SIZE + len(written))
    packed[:SESSION_KEY_SIZE] = session_key
    packed[SESSION_KEY_SIZE:] = written
    return packed


def claims_of(packed: Buffer) -> SessionClaims:
    """Return the claims in a token's plaintext, which follow the session key; raises FormatError."""
    return _claims.decode(bytes(memoryview(packed)[SESSION_KEY_SIZE:]))


@dataclass(frozen=True, slots=True)
class OpenedSession:
    """The content of an operator key token. Cached until the session expires or the domain changes."""

    owner: SessionOwner
    key: Secret = field(repr=False, compare=False)
    proofs: Mac = field(repr=False, compare=False)
    """Verifies the proofs that this operator makes in the session."""


class Sessions:
    """Grants sessions and verifies tokens. Owned by the event loop."""

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness) -> None:
        """Start without a domain."""
        self._domain_keys = domain_keys
        self._randomness = randomness
        self._state: DomainState | None = None
        self._vouching: frozenset[OperatorId] = frozenset()
        self._opened: dict[bytes, OpenedSession] = {}

    def use_domain(self, state: DomainState) -> None:
        """Use this domain from now on, and drop cached sessions."""
        self._state = state
        self._vouching = frozenset(state.operators_with(Permission.VOUCH))
        self._opened.clear()

    def grant(self, admitted: VerifiedHello, now: int) -> GrantedSession:
        """Return a new session for an operator whose hello was verified; raises NoDomain without a domain key."""
        session_key = Secret.random(SESSION_KEY_SIZE, self._randomness)
        expires = now + LIFETIME
        packed = content(session_key.view, SessionClaims(admitted.operator, now, expires))
        token = self._domain_keys.seal_and_wipe(SealedClass.OPERATOR_KEY_TOKEN, packed, binding(self._domain.domain_id))
        return GrantedSession(session_key=session_key, operator_key_token=token, expires=expires)

    def open(self, token: bytes, now: int) -> OpenedSession:
        """Return the session in an operator key token.

        Does not check the expiry. Raises FormatError, SealError, NoDomain.
        """
        opened = self._opened.get(token)
        if opened is None:
            opened = self._open(token)
            if opened.owner.expires > now:
                self._remember(token, opened, now)
        return opened

    def voucher(self, token: bytes, now: int) -> Mac:
        """Return the MAC that verifies the proofs of an authentication service.

        Raises UnknownVoucher unless the session is valid and the domain lists its operator with the VOUCH permission.
        """
        try:
            opened = self.open(token, now)
        except (FormatError, SealError):
            raise UnknownVoucher("the voucher's operator key token does not open") from None
        # Limits how long a stolen session key can make proofs.
        if opened.owner.expires <= now:
            raise UnknownVoucher("the voucher's session has expired")
        # Stops a front end (T3) from using its own session as a voucher, and locks out a removed authentication
        # service.
        if opened.owner.operator not in self._vouching:
            raise UnknownVoucher("the voucher's operator is not installed with the permission to vouch")
        return opened.proofs

    def _remember(self, token: bytes, opened: OpenedSession, now: int) -> None:
        """Cache an opened session. Expired ones are dropped first, then the oldest."""
        self._opened = {token: session for token, session in self._opened.items() if session.owner.expires > now}
        if len(self._opened) >= CAPACITY:
            del self._opened[next(iter(self._opened))]
        self._opened[token] = opened

    @property
    def _domain(self) -> DomainState:
        if self._state is None:
            raise NoDomain("the module has not joined a domain yet")
        return self._state

    def _open(self, token: bytes) -> OpenedSession:
        with self._domain_keys.open(SealedClass.OPERATOR_KEY_TOKEN, token, binding(self._domain.domain_id)) as packed:
            claims = claims_of(packed.view)
            key = Secret.from_buffer(packed.view[:SESSION_KEY_SIZE])
        with Secret.blank(_PROOF_KEY) as derived:
            proof_key(key.view, derived.view)
            return OpenedSession(SessionOwner(operator=claims.operator, expires=claims.expires), key, Mac(derived.view))
