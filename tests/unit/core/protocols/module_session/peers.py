"""An operator and a module with a connection that a test can manipulate. Both ends are the real state machines."""

from collections.abc import Callable

from keystead.core.protocols.module_session.connection import ModuleSideConnection
from keystead.core.protocols.module_session.handshake import PendingHandshake, Session, create_hello
from keystead.core.protocols.module_session.messages import (
    UNSOLICITED_CALL_NUMBER,
    Attach,
    AttachResponse,
    Negotiate,
    RequestEnvelope,
    decode_call,
    encode_reply,
)
from keystead.core.protocols.module_session.operator_connection import (
    ControlReplyReceived,
    DecryptedResponse,
    OperatorSideConnection,
)
from keystead.identifiers import ModuleId
from keystead.primitives.hpke import RecipientKey
from tests.simulators.session_modules import SessionDomain, SessionModule
from tests.simulators.simulated_host import SeededRandomness, SettableClock

NOW = 1_700_000_000_000


class Peers:
    """One operator, a domain with two modules, and a connection to the first."""

    def __init__(self, seed: int = 1) -> None:
        self.clock = SettableClock(NOW)
        self.randomness = SeededRandomness(seed, "peers")
        self.domain = SessionDomain(2, self.clock, self.randomness)
        self.modules = [self.domain.start_module(number, self.randomness) for number in range(2)]
        self.members: dict[ModuleId, bytes] = {member.id: member.ed25519 for member in self.domain.members}

    def connect(self, module: SessionModule | None = None) -> Wire:
        """Return a connection after the greeting."""
        return Wire(self, module or self.modules[0])

    def make_hello(self, wire: Wire) -> PendingHandshake:
        """Return a hello for the greeting on this connection."""
        identity = self.domain.identity
        return create_hello(
            identity.key,
            identity.operator,
            self.domain.domain,
            wire.far.greeting,
            RecipientKey.generate(self.randomness),
            self.randomness.generate_bytes(16),
            self.clock.time,
        )

    def negotiate(self, wire: Wire) -> Session:
        """Return a session that was negotiated on this connection."""
        offered = self.make_hello(wire)
        answer = wire.module.negotiate(Negotiate(offered.hello), wire.far.greeting)
        return offered.verify_response(answer.accept, self.members, self.clock.time)

    def connect_with_session(self, module: SessionModule | None = None, session: Session | None = None) -> Wire:
        """Return a connection with an attached session."""
        wire = self.connect(module)
        wire.attach(session or self.negotiate(wire), self.randomness.generate_bytes(16))
        return wire


class Wire:
    """A connection that passes every frame through ``tamper``."""

    session: Session
    client_nonce: bytes

    def __init__(self, peers: Peers, module: SessionModule) -> None:
        self.peers = peers
        self.module = module
        self.far = ModuleSideConnection(module.make_greeting())
        self.near = OperatorSideConnection()
        self.tamper: Callable[[bytes], bytes] = lambda message: message
        self.near.receive(encode_reply(UNSOLICITED_CALL_NUMBER, self.far.greeting))

    def attach(self, session: Session, client_nonce: bytes) -> None:
        """Attach the session at both ends."""
        self.session, self.client_nonce = session, client_nonce
        call = decode_call(self.near.attach_session(session, client_nonce))
        assert isinstance(call.request, Attach)
        answer = self.answer_attach(call)
        heard = self.near.receive(encode_reply(call.number, answer))
        assert heard == ControlReplyReceived(answer)

    def answer_attach(self, call: RequestEnvelope) -> AttachResponse:
        """Respond to Attach as the module does."""
        assert isinstance(call.request, Attach)
        owner, key = self.module.open_operator_key_token(call.request.operator_key_token)
        return self.far.attach_session(call.request, owner, key, self.module.domain.clock.now())

    def request(self, content: bytes) -> bytes:
        """Return the request as the module decrypts it."""
        return self.deliver(self.near.seal_request(content))

    def deliver(self, frame: bytes) -> bytes:
        """Let the module decrypt a frame."""
        now = self.module.domain.clock.now()
        return bytes(self.far.open_request(self.tamper(frame), self.module.operators, now)[1])

    def respond(self, content: bytes) -> bytes:
        """Return the response as the operator decrypts it."""
        heard = self.near.receive(self.tamper(self.far.seal_response(content)))
        assert isinstance(heard, DecryptedResponse)
        return bytes(heard.content)
