"""Negotiates a session between an operator and a module (``spec/module-session.md``, section 3).

The handshake authenticates both sides::

    module   -> operator   greeting   module id, incarnation, connection nonce
    operator -> module     hello      these three values and an ephemeral public key, signed by the operator
    module   -> operator   accept     session key and operator key token, signed together with the hello

The session key is encrypted to the ephemeral key with hybrid HPKE, so that a future quantum computer cannot decrypt a
recording. The *operator key token* contains the same key, encrypted under a domain key. The operator can therefore
present it to any module of the domain to continue the session there.

Each stage has its own type: PendingHandshake → (hello) → VerifiedHello → (accept) → Session.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

import msgspec

from keystead import errors
from keystead.core.encoding import Bytes16, DomainIdField, Milliseconds, ModuleIdField, OperatorIdField, StrictCodec
from keystead.core.protocols.module_session.messages import Greeting
from keystead.identifiers import DomainId, ModuleId, OperatorId
from keystead.primitives.digest import hash_with_label
from keystead.primitives.hpke import RecipientKey, encrypt_to_public_key
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey, verify_ed25519

VERSION: Final = 1
MAX_CLOCK_SKEW_MS: Final = 30_000
"""How far a hello's timestamp may differ from the module's clock."""
SESSION_LIFETIME_MS: Final = 600_000
_VERSION_PREFIX: Final = bytes((VERSION,))
_SIGNATURE_BYTES: Final = 64


class HelloMessage(msgspec.Struct, frozen=True, array_like=True):
    """An operator's request for a session."""

    operator: OperatorIdField
    domain: DomainIdField
    module: ModuleIdField
    incarnation: Bytes16
    connection_nonce: Bytes16
    """Copied from the greeting, like the module and incarnation, so that a hello is valid on one connection only."""
    ephemeral: bytes
    """HPKE public key, generated for this hello."""
    nonce: Bytes16
    issued: Milliseconds


class AcceptMessage(msgspec.Struct, frozen=True, array_like=True):
    """A module's response that grants a session."""

    module: ModuleIdField
    operator_key_token: bytes
    sealed_key: bytes
    """The session key, sealed to the hello's public key."""
    expires: Milliseconds


_HELLO_CODEC: Final[StrictCodec[HelloMessage]] = StrictCodec(HelloMessage, "a hello")
_ACCEPT_CODEC: Final[StrictCodec[AcceptMessage]] = StrictCodec(AcceptMessage, "an accept")


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """An operator's session. Valid at every module of its domain until it expires."""

    operator: OperatorId
    key: Secret = field(repr=False, compare=False)
    operator_key_token: bytes = field(repr=False)
    started: int
    expires: int

    @property
    def renewal_time(self) -> int:
        """When to negotiate the next session, in milliseconds since the epoch: after two thirds of the lifetime."""
        return self.started + (self.expires - self.started) * 2 // 3


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingHandshake:
    """The operator's state while it waits for the accept message.

    It holds the private key that decrypts the session key.
    """

    hello: bytes
    operator: OperatorId
    module: ModuleId
    ephemeral: RecipientKey = field(repr=False, compare=False)

    def verify_response(self, accept: bytes, members: Mapping[ModuleId, bytes], now: int) -> Session:
        """Verify the module's accept message, and return the session.

        ``members`` has the Ed25519 public keys of the domain's members. Raises NotAMember if the module is not one of
        them, WrongModule if another module responded, and SignatureError unless the member signed exactly this
        exchange. Also raises SessionExpired, SealError and FormatError.
        """
        payload, signature = _split_signature(accept)
        member = members.get(self.module)
        if member is None:
            raise errors.NotAMember("the module on this connection is not a member of the domain")
        # Stops an impostor (T1, T13) from posing as a module to collect plaintext. The signature covers our hello, so a
        # recorded accept does not verify.
        verify_ed25519(member, DomainSeparationLabel.SESSION_ACCEPT, _hash_transcript(self.hello, payload), signature)
        granted = _ACCEPT_CODEC.decode(payload[len(_VERSION_PREFIX) :])
        if granted.module != self.module:
            raise errors.WrongModule(
                "the handshake response comes from a different module than the one that was contacted"
            )
        if granted.expires <= now:
            raise errors.SessionExpired("the session that the module granted has already expired")
        info = _build_sealing_info(self.hello, granted.operator_key_token, granted.expires)
        return Session(
            operator=self.operator,
            key=self.ephemeral.open(info, granted.sealed_key),
            operator_key_token=granted.operator_key_token,
            started=now,
            expires=granted.expires,
        )


class VerifiedHello(msgspec.Struct, frozen=True, kw_only=True):
    """A verified hello. Only ``verify_hello`` creates it."""

    operator: OperatorId
    hello: bytes
    ephemeral: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantedSession:
    """A new session key, the operator key token that contains it, and their expiry."""

    session_key: Secret = field(repr=False, compare=False)
    operator_key_token: bytes = field(repr=False)
    expires: int


def create_hello(
    key: OperatorKey,
    operator: OperatorId,
    domain: DomainId,
    greeting: Greeting,
    ephemeral: RecipientKey,
    nonce: bytes,
    now: int,
) -> PendingHandshake:
    """Create the client's request for a session (the hello message), and return it with the handshake state.

    ``greeting`` is the first message that the module sent on this connection. The caller must generate a new
    ``ephemeral`` key and a new 16-byte ``nonce`` for each call. Raises NoDomain if the module has no domain, and
    WrongDomain if it belongs to another one.
    """
    if greeting.domain is None:
        raise errors.NoDomain("the module has not joined a domain yet")
    if greeting.domain != domain:
        raise errors.WrongDomain("the module serves another domain")
    payload = _VERSION_PREFIX + _HELLO_CODEC.encode(
        HelloMessage(
            operator=operator,
            domain=domain,
            module=greeting.module,
            incarnation=greeting.incarnation,
            connection_nonce=greeting.connection_nonce,
            ephemeral=ephemeral.public_key,
            nonce=nonce,
            issued=now,
        )
    )
    hello = payload + key.sign_ed25519(DomainSeparationLabel.SESSION_HELLO, payload)
    return PendingHandshake(hello=hello, operator=operator, module=greeting.module, ephemeral=ephemeral)


def verify_hello(hello: bytes, greeting: Greeting, operators: Mapping[OperatorId, bytes], now: int) -> VerifiedHello:
    """Verify a client's request for a session (the hello message).

    ``greeting`` is the first message that the module sent on this connection, and the request must repeat its values.
    ``operators`` has the Ed25519 public keys of the domain's operators. The checks run in this order:

    - FormatError, UnknownOperator or SignatureError if the request is malformed or not authentic.
    - WrongDomain, WrongModule, WrongIncarnation or WrongConnection if it was made for another domain, module, process
      or connection.
    - HelloRefused if its timestamp is too far off.
    """
    payload, signature = _split_signature(hello)
    request = _HELLO_CODEC.decode(payload[len(_VERSION_PREFIX) :])
    operator = operators.get(request.operator)
    if operator is None:
        raise errors.UnknownOperator("the client's signing key is not registered in this module's domain")
    # Stops anyone from getting an operator's session by substituting their own ephemeral key.
    verify_ed25519(operator, DomainSeparationLabel.SESSION_HELLO, payload, signature)
    # The next four checks stop the replay of a recorded hello on any other connection.
    if request.domain != greeting.domain:
        raise errors.WrongDomain("the handshake request is for another domain")
    if request.module != greeting.module:
        raise errors.WrongModule("the handshake request is for another module")
    if request.incarnation != greeting.incarnation:
        raise errors.WrongIncarnation(
            "the handshake request was not made for this process: the module may have restarted"
        )
    if request.connection_nonce != greeting.connection_nonce:
        raise errors.WrongConnection("the handshake request is for another connection")
    # Rejects a hello that was held back, and detects clocks that disagree too much for expiry times to work.
    if abs(now - request.issued) > MAX_CLOCK_SKEW_MS:
        raise errors.HelloRefused(
            "the handshake request is too old or dated in the future: compare the clocks of both hosts"
        )
    return VerifiedHello(operator=request.operator, hello=hello, ephemeral=request.ephemeral)


def create_accept_message(
    verified_hello: VerifiedHello, grant: GrantedSession, module: ModuleId, identity: IdentityKey
) -> bytes:
    """Create the module's signed response that grants a session; raises FormatError for an invalid client key."""
    info = _build_sealing_info(verified_hello.hello, grant.operator_key_token, grant.expires)
    payload = _VERSION_PREFIX + _ACCEPT_CODEC.encode(
        AcceptMessage(
            module=module,
            operator_key_token=grant.operator_key_token,
            sealed_key=encrypt_to_public_key(verified_hello.ephemeral, info, grant.session_key.view),
            expires=grant.expires,
        )
    )
    return payload + identity.sign_ed25519(
        DomainSeparationLabel.SESSION_ACCEPT, _hash_transcript(verified_hello.hello, payload)
    )


def _split_signature(signed: bytes) -> tuple[bytes, bytes]:
    payload, signature = signed[:-_SIGNATURE_BYTES], signed[-_SIGNATURE_BYTES:]
    if payload[: len(_VERSION_PREFIX)] != _VERSION_PREFIX:
        raise errors.FormatError("the handshake message is malformed or has an unsupported protocol version")
    return payload, signature


def _hash_transcript(hello: bytes, payload: bytes) -> bytes:
    return hash_with_label(DomainSeparationLabel.SESSION_ACCEPT, hello, payload)


def _build_sealing_info(hello: bytes, operator_key_token: bytes, expires: int) -> bytes:
    return hash_with_label(DomainSeparationLabel.SESSION_KEY, hello, operator_key_token, expires.to_bytes(8, "big"))
