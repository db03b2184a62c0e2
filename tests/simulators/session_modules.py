"""Modules with real sessions but without customers' keys, to test and measure channels and module pools.

Sessions, tokens, signatures and frames are real; a function supplies the outcome of each item.
"""

from collections.abc import Callable
from dataclasses import dataclass

from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainState, Member, Operator, Permission
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, Listener, Network, Randomness
from keystead.core.protocols.module_session.connection import ModuleSideConnection, SessionOperatorAndExpiry
from keystead.core.protocols.module_session.handshake import (
    SESSION_LIFETIME_MS,
    GrantedSession,
    create_accept_message,
    verify_hello,
)
from keystead.core.protocols.module_session.messages import (
    FRAME_MESSAGE_TYPE,
    UNSOLICITED_CALL_NUMBER,
    Attach,
    Greeting,
    Negotiate,
    RequestEnvelope,
    Response,
    SessionResponse,
    build_error_response,
    decode_call,
    encode_reply,
    get_message_kind,
)
from keystead.core.protocols.module_session.work import (
    EncodedWorkItem,
    ResponseFrame,
    WorkItemResult,
    decode_request_frame,
    encode_response_frame,
)
from keystead.core.tokens.envelope import SealedContentType, encode_header
from keystead.errors import FormatError, Refusal
from keystead.identifiers import DomainId, DomainKeyId, OperatorId
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import PUBLIC_KEY_BYTES
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey
from keystead.services.security_module.requests.sessions import (
    SESSION_KEY_BYTES,
    SessionTokenClaims,
    encode_session_token_plaintext,
    unpack_claims,
)
from keystead.transport.modules.session_keeper import OperatorIdentity

Execute = Callable[[EncodedWorkItem], WorkItemResult]


def echo(item: EncodedWorkItem) -> WorkItemResult:
    """Return the request body as the response."""
    return WorkItemResult(sha256(item.body), "", None, item.body)


@dataclass(slots=True)
class KnownDomain:
    """A TrustedDomain that a test sets."""

    state: DomainState

    @property
    def domain(self) -> DomainId:
        """The domain's id."""
        return self.state.domain_id


class SessionDomain:
    """Modules of one domain, their shared key, and one operator with the permission to serve."""

    def __init__(self, count: int, clock: Clock, randomness: Randomness) -> None:
        """Create ``count`` module identities; ``module`` starts a module."""
        key = OperatorKey.generate(randomness, "front end")
        public = OperatorPublicKey.from_line(key.openssh_public_key)
        operator = Operator.from_public_key("front-end", public, frozenset((Permission.SERVE,)))
        self.identity = OperatorIdentity(operator=operator.id, key=key)
        self.domain = DomainId(randomness.generate_bytes(32))
        self.identities = [IdentityKey.generate(randomness) for _ in range(count)]
        self.members = [
            Member.from_public_keys(f"module-{number + 1}", identity.public_key, bytes(PUBLIC_KEY_BYTES))
            for number, identity in enumerate(self.identities)
        ]
        self.state = DomainState(
            self.domain,
            1,
            tuple(sorted(self.members, key=lambda member: member.id)),
            (operator,),
            QuorumRules(OperatorThreshold(1, (operator.id,)), ()),
            (),
        )
        self.view = KnownDomain(self.state)
        self.clock = clock
        self.shared_key = Secret.random(32, randomness)
        self.lifetime = SESSION_LIFETIME_MS
        self.newest = DomainKeyId(bytes(16))
        """The domain key that operator key tokens name; the shared key stands for every one."""

    def start_module(self, number: int, randomness: Randomness, execute: Execute = echo) -> SessionModule:
        """Start a module as a new incarnation."""
        return SessionModule(self, number, randomness, execute)


class SessionModule:
    """One incarnation of a module."""

    def __init__(self, domain: SessionDomain, number: int, randomness: Randomness, execute: Execute) -> None:
        self.domain = domain
        self.member = domain.members[number]
        self.identity = domain.identities[number]
        self.randomness = randomness
        self.execute = execute
        self.incarnation = randomness.generate_bytes(16)
        self.operators: dict[OperatorId, bytes] = {
            operator.id: operator.public_key.ed25519 for operator in domain.state.operators
        }
        self.negotiations = 0
        self.frames = 0
        self.items = 0

    async def listen(self, network: Network, address: str) -> Listener:
        """Accept connections."""
        return await network.listen(address, lambda: ModuleHandler(self))

    def make_greeting(self) -> Greeting:
        """Return the greeting of a new connection."""
        return Greeting(
            module=self.member.id,
            incarnation=self.incarnation,
            connection_nonce=self.randomness.generate_bytes(16),
            domain=self.domain.domain,
            version=1,
            token_hash=bytes(32),
        )

    def negotiate(self, request: Negotiate, greeting: Greeting) -> SessionResponse:
        """Grant a session."""
        self.negotiations += 1
        now = self.domain.clock.now()
        admitted = verify_hello(request.hello, greeting, self.operators, now)
        key = Secret.random(SESSION_KEY_BYTES, self.randomness)
        expires = now + self.domain.lifetime
        nonce = self.randomness.generate_bytes(NONCE_BYTES)
        packed = encode_session_token_plaintext(key.view, SessionTokenClaims(admitted.operator, now, expires))
        named = encode_header(SealedContentType.OPERATOR_KEY_TOKEN, self.domain.newest)
        token = (
            named
            + nonce
            + seal(
                self.domain.shared_key.view, DomainSeparationLabel.OPERATOR_KEY_TOKEN, nonce, packed, self.domain.domain
            )
        )
        grant = GrantedSession(session_key=key, operator_key_token=token, expires=expires)
        return SessionResponse(create_accept_message(admitted, grant, self.member.id, self.identity))

    def open_operator_key_token(self, operator_key_token: bytes) -> tuple[SessionOperatorAndExpiry, bytes]:
        """Open an operator key token."""
        stated = len(encode_header(SealedContentType.OPERATOR_KEY_TOKEN, self.domain.newest))
        nonce, sealed = operator_key_token[stated : stated + NONCE_BYTES], operator_key_token[stated + NONCE_BYTES :]
        packed = unseal(
            self.domain.shared_key.view, DomainSeparationLabel.OPERATOR_KEY_TOKEN, nonce, sealed, self.domain.domain
        )
        claims = unpack_claims(packed)
        return SessionOperatorAndExpiry(operator=claims.operator, expires=claims.expires), packed[:SESSION_KEY_BYTES]


class ModuleHandler(ChannelHandler):
    """The module's end of one channel."""

    def __init__(self, module: SessionModule) -> None:
        self.module = module
        self.connection = ModuleSideConnection(module.make_greeting())
        self.channel: Channel | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Send the greeting."""
        self.channel = channel
        channel.send(encode_reply(UNSOLICITED_CALL_NUMBER, self.connection.greeting))

    def on_channel_message(self, message: Buffer) -> None:
        """Handle a call or a frame; close the channel after an invalid one."""
        if self.channel is None:
            return
        try:
            if get_message_kind(message) == FRAME_MESSAGE_TYPE:
                self.channel.send(self._handle_frame(message))
            else:
                self.channel.send(self._encode_response(decode_call(message)))
        except Refusal as refusal:
            self.channel.send(encode_reply(UNSOLICITED_CALL_NUMBER, build_error_response(refusal)))
            self.channel.close()

    def on_channel_close(self) -> None:
        """Forget the session keys."""
        self.connection.close()

    def _encode_response(self, call: RequestEnvelope) -> bytes:
        try:
            answer: Response = self._handle_call(call)
        except Refusal as refusal:
            answer = build_error_response(refusal)
        return encode_reply(call.number, answer)

    def _handle_call(self, call: RequestEnvelope) -> Response:
        if isinstance(call.request, Negotiate):
            return self.module.negotiate(call.request, self.connection.greeting)
        if isinstance(call.request, Attach):
            owner, key = self.module.open_operator_key_token(call.request.operator_key_token)
            return self.connection.attach_session(call.request, owner, key, self.module.domain.clock.now())
        raise FormatError("this module has sessions only")

    def _handle_frame(self, frame: Buffer) -> bytes:
        now = self.module.domain.clock.now()
        _, plaintext = self.connection.open_request(frame, self.module.operators, now)
        self.module.frames += 1
        items = decode_request_frame(plaintext).items
        self.module.items += len(items)
        outcomes = ResponseFrame(tuple([self.module.execute(item) for item in items]))
        return self.connection.seal_response(encode_response_frame(outcomes))
