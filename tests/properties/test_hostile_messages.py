"""Any bytes on a channel between Keystead's own processes lead to a typed refusal, or close the channel."""

import asyncio
from collections.abc import Callable
from functools import cache
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import msgpack

from keystead.core.audit import archiving
from keystead.core.domain.state import Operator, Permission
from keystead.core.identities.store import SealingKey
from keystead.core.ports import Buffer, ChannelHandler
from keystead.core.protocols import links
from keystead.core.protocols.authentication import (
    AuthenticationBatch,
    AuthenticationRequest,
    AuthenticationResultBatch,
    Challenge,
    ChallengeResponse,
    decode_message_to_authentication_service,
    decode_message_to_front_end,
    encode,
)
from keystead.core.protocols.coordination import REQUEST_CODEC, RESPONSE_CODEC
from keystead.core.protocols.proof import AuthenticationProofIssuer
from keystead.errors import FormatError
from keystead.identifiers import DomainId, OperatorId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.authenticator import Authenticator, Voucher
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.server import ClientConnection
from keystead.services.authentication.storage_requests import StorageAuthorizer
from keystead.services.coordinator.server import OperatorConnection
from keystead.services.link.server import IncomingConnectionProtocol
from keystead.services.security_module.state.escrow import EscrowConnection, RootSecretEscrow
from keystead.transport.clients.authentication_client import AuthenticationClient
from keystead.transport.unix import MAX_MESSAGE_BYTES, UnixChannel
from tests.simulators.archived_module import ArchivedModule
from tests.simulators.front_end import split_headers
from tests.simulators.loop import simulate
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SeededRandomness, SimProcess

KEY = OperatorKey.generate(SeededRandomness(1, "front end"), "front end")
FRONT_END = Operator.from_public_key("front-end", KEY.public_key, frozenset({Permission.SERVE}))
OTHER_KEY = OperatorKey.generate(SeededRandomness(2, "coordinator"), "coordinator")
COORDINATOR = Operator.from_public_key("coordinator", OTHER_KEY.public_key, frozenset({Permission.CARRY}))
STRANGER_KEY = OperatorKey.generate(SeededRandomness(3, "stranger"), "stranger")
STRANGER = Operator.from_public_key("stranger", STRANGER_KEY.public_key, frozenset({Permission.SERVE}))
OPERATORS = {operator.id: operator for operator in (FRONT_END, COORDINATOR)}

values = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=64) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=12,
)
packed = st.lists(values, max_size=5).map(msgpack.encode)
kinds = st.tuples(st.integers(0, 5) | st.sampled_from(["y", "n"]), st.lists(values, max_size=4))
messages = st.binary(max_size=200) | packed | kinds.map(lambda kind: msgpack.encode([kind[0], *kind[1]]))
"""Bytes, MessagePack of anything, and MessagePack that begins as a message does."""

headers = st.lists(
    st.tuples(
        st.sampled_from([b"authorization", b"host", b"x-amz-date", b"x-amz-target"]) | st.binary(max_size=12),
        st.binary(max_size=60)
        | st.sampled_from(
            [
                b"AWS4-HMAC-SHA256 Credential=A/20260101/us-east-1/kms/aws4_request,SignedHeaders=a,Signature=0",
                b"20260101T000000Z",
            ]
        ),
    ),
    max_size=6,
).map(split_headers)
unequal = st.tuples(st.binary(max_size=12), st.lists(st.binary(max_size=4), max_size=4).map(tuple))
"""Names and values that may differ in number."""
requests = st.builds(
    lambda query, headers, digest, source, secure: AuthenticationRequest(
        query, headers[0], headers[1], digest, source, secure
    ),
    st.binary(max_size=20),
    headers | unequal,
    st.binary(min_size=32, max_size=32),
    st.text(max_size=20),
    st.booleans(),
)


class RecordingChannel:
    """Records sent messages and whether the channel was closed."""

    def __init__(self) -> None:
        self.sent: list[bytes] = []
        self.closed = False

    def send(self, message: Buffer) -> None:
        """Record the message."""
        self.sent.append(bytes(message))

    def close(self) -> None:
        """Record the end."""
        self.closed = True


def run_in_virtual_time(story: Callable[[], Any]) -> None:
    """Run a function on an event loop."""

    async def told() -> None:
        story()
        await asyncio.sleep(0)

    simulate(told)


def make_authentication_connection(*, introduced: bool) -> tuple[ClientConnection, RecordingChannel]:
    """Return a connection of the authentication service to a front end, authenticated or not."""
    dice = SeededRandomness(1, "service")
    credentials: Any = SimpleNamespace(find=lambda *_: None, is_outdated=False)
    authenticator = Authenticator(credentials, frozenset({Region("us-east-1")}), dice)
    voucher = Voucher(AuthenticationProofIssuer(bytes(32)), b"token", 0)
    vouching = SimpleNamespace(
        get_mac_keys_by_region=lambda: {"us-east-1": voucher}, get_session_tokens=lambda: (b"token",)
    )
    state: Any = SimpleNamespace(find_operator=OPERATORS.get)
    clock: Any = SimpleNamespace(now=lambda: 1_767_225_600_000)
    keys = (SealingKey(1, bytes(32)),)
    storage = StorageAuthorizer(credentials, authenticator.signature_verifier, lambda: keys, ["us-east-1"], dice)
    handover = IdentityStorePeerHandler(credentials, lambda: state, FRONT_END.id, KEY)
    connection = ClientConnection(authenticator, storage, vouching, lambda: state, handover, clock, dice)
    channel = RecordingChannel()
    connection.on_channel_open(channel)
    if introduced:
        connection.on_channel_message(make_challenge_response(FRONT_END, KEY, read_challenge(channel)))
    return connection, channel


def read_challenge(channel: RecordingChannel) -> bytes:
    """Return the challenge that the service sent."""
    challenge = decode_message_to_front_end(channel.sent[0])
    assert isinstance(challenge, Challenge)
    return challenge.nonce


def make_challenge_response(operator: Operator, key: OperatorKey, nonce: bytes) -> bytes:
    """Return an operator's response to the challenge."""
    return encode(
        ChallengeResponse(operator.id, key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, nonce))
    )


DECODERS = [
    decode_message_to_authentication_service,
    decode_message_to_front_end,
    REQUEST_CODEC.decode,
    RESPONSE_CODEC.decode,
    links.OPENING_MESSAGE_CODEC.decode,
    links.MESSAGE_CODEC.decode,
    archiving.REQUEST_CODEC.decode,
    archiving.RESPONSE_CODEC.decode,
    archiving.ACKNOWLEDGEMENT_CODEC.decode,
]


@pytest.mark.parametrize("decode", DECODERS)
@given(message=messages)
def test_a_decoder_returns_a_message_or_raises_its_error(decode: Callable[[bytes], object], message: bytes) -> None:
    try:
        decode(message)
    except FormatError:
        return


@given(st.lists(messages, max_size=4), st.booleans())
def test_the_authentication_service_survives_any_message(sent: list[bytes], introduced: bool) -> None:  # noqa: FBT001 -- drawn
    """It answers or closes the channel."""
    connection, channel = make_authentication_connection(introduced=introduced)
    for message in sent:
        connection.on_channel_message(message)
    assert channel.closed or len(channel.sent) <= 1 + len(sent)


@given(st.lists(requests, max_size=4))
def test_each_request_of_a_batch_gets_its_own_verdict(asked: list[AuthenticationRequest]) -> None:
    connection, channel = make_authentication_connection(introduced=True)
    connection.on_channel_message(encode(AuthenticationBatch(7, tuple(asked))))
    verdicts = decode_message_to_front_end(channel.sent[-1])
    assert isinstance(verdicts, AuthenticationResultBatch)
    assert len(verdicts.verdicts) == len(asked)
    assert not channel.closed


def test_only_an_authenticated_front_end_is_answered() -> None:
    """It signs this connection's challenge once, and has the permission to serve."""
    for operator, key, of_another, heard in (
        (FRONT_END, KEY, False, True),
        (FRONT_END, OTHER_KEY, False, False),
        (FRONT_END, KEY, True, False),
        (COORDINATOR, OTHER_KEY, False, False),
        (STRANGER, STRANGER_KEY, False, False),
    ):
        connection, channel = make_authentication_connection(introduced=False)
        connection.on_channel_message(
            make_challenge_response(operator, key, bytes(32) if of_another else read_challenge(channel))
        )
        assert channel.closed is not heard
    connection, channel = make_authentication_connection(introduced=True)
    connection.on_channel_message(make_challenge_response(FRONT_END, KEY, read_challenge(channel)))
    assert channel.closed
    connection, channel = make_authentication_connection(introduced=False)
    connection.on_channel_message(encode(AuthenticationBatch(1, ())))
    assert channel.closed


@given(st.binary(max_size=20) | st.just(bytes(FRONT_END.id)), st.binary(min_size=64, max_size=64) | st.binary())
def test_an_invalid_signature_over_the_challenge_closes_the_channel(operator: bytes, signature: bytes) -> None:
    connection, channel = make_authentication_connection(introduced=False)
    connection.on_channel_message(encode(ChallengeResponse(OperatorId(operator), signature)))
    assert channel.closed


@given(st.lists(messages, max_size=4))
def test_a_front_end_survives_any_answer_of_an_authentication_service(sent: list[bytes]) -> None:
    """It closes the channel to a service that sends an unexpected message, and asks another one."""

    async def story() -> None:
        loop: Any = asyncio.get_running_loop()
        network = SimNetwork(loop, 1)
        service, front_end = SimProcess("service", loop), SimProcess("front-end", loop)

        class Speaker(ChannelHandler):
            def on_channel_open(self, channel: Any) -> None:
                for message in sent:
                    channel.send(message)

            def on_channel_message(self, message: Buffer) -> None:
                pass

            def on_channel_close(self) -> None:
                pass

        await network.make_node(service).listen("service", Speaker)
        client = AuthenticationClient(network.make_node(front_end), "service", FRONT_END.id, KEY)
        running = asyncio.create_task(client.run())
        await asyncio.sleep(0.2)
        assert not running.done()
        running.cancel()
        await asyncio.wait([running])

    simulate(story, horizon=60.0)


@given(st.lists(messages, max_size=20))
def test_the_coordinator_survives_any_message(sent: list[bytes]) -> None:
    """It answers requests, and closes the channel after anything else."""

    def story() -> None:
        handler: Any = SimpleNamespace(handle=None)
        connection, channel = OperatorConnection(handler), RecordingChannel()
        connection.on_channel_open(channel)
        for message in sent:
            connection.on_channel_message(message)
        assert channel.closed or all(map(is_request, sent))
        connection.on_channel_close()

    run_in_virtual_time(story)


@given(st.lists(messages, max_size=8))
def test_the_escrow_of_root_secrets_survives_any_message(sent: list[bytes]) -> None:
    """It answers requests, and closes the channel after anything else."""
    keeper, channel = RootSecretEscrow(SeededRandomness(1, "keeper")), RecordingChannel()
    connection = EscrowConnection(keeper)
    connection.on_channel_open(channel)
    for message in sent:
        connection.on_channel_message(message)
    assert channel.closed or not sent
    connection.on_channel_close()


@cache
def make_archived_module() -> ArchivedModule:
    """Return a module with an audit trail of two parts."""
    module = ArchivedModule()
    module.write_audit_files(2)
    return module


@given(st.lists(messages | st.tuples(st.integers(1, 3), values, values).map(msgpack.encode), max_size=4))
def test_a_module_answers_an_archiver_whatever_it_sends(sent: list[bytes]) -> None:
    """With a refusal, if it is not a valid request. The audit trail stays."""
    channel = RecordingChannel()
    connection = make_archived_module().accept()
    connection.on_channel_open(channel)
    for message in sent:
        connection.on_channel_message(message)
    assert [archiving.RESPONSE_CODEC.decode(answer) for answer in channel.sent] if sent else not channel.sent
    assert len(channel.sent) == len(sent)
    assert len(make_archived_module().host.log.files) == 2


def is_request(message: bytes) -> bool:
    """Whether the bytes are a request to the coordinator."""
    try:
        REQUEST_CODEC.decode(message)
    except FormatError:
        return False
    return True


class ReceivedMessages(ChannelHandler):
    """Collects the messages that a channel makes of a stream."""

    def __init__(self) -> None:
        self.messages: list[bytes] = []

    def on_channel_open(self, channel: Any) -> None:
        """Nothing to do."""

    def on_channel_message(self, message: Buffer) -> None:
        """Record the message."""
        self.messages.append(bytes(message))

    def on_channel_close(self) -> None:
        """Nothing to do."""


@given(st.lists(st.binary(max_size=40), max_size=6), st.binary(max_size=8), st.integers(1, 9))
def test_a_stream_is_split_into_the_same_messages_however_it_arrives(sent: list[bytes], rest: bytes, size: int) -> None:
    """A message that announces too great a length ends the stream."""
    stream = b"".join(len(message).to_bytes(4, "big") + message for message in sent) + rest
    heard = ReceivedMessages()

    def receive() -> None:
        transport = FakeTransport()
        channel = UnixChannel(heard)
        channel.connection_made(transport)
        for place in range(0, len(stream), size):
            if not transport.closing:
                channel.data_received(stream[place : place + size])

    run_in_virtual_time(receive)
    assert heard.messages[: len(sent)] == sent[: len(heard.messages)]
    if int.from_bytes(rest[:4], "big") <= MAX_MESSAGE_BYTES:
        assert len(heard.messages) >= len(sent)


@given(
    messages | st.just(links.OPENING_MESSAGE_CODEC.encode(links.StartDomainSyncRequest(DomainId(bytes(32))))),
    st.binary(max_size=40),
    st.integers(1, 9),
)
def test_a_link_takes_the_same_first_message_however_it_arrives(opening: bytes, rest: bytes, size: int) -> None:
    """The following bytes are for the service. A message that announces too great a length ends the connection."""
    stream = len(opening).to_bytes(4, "big") + opening + rest
    served: list[tuple[str, bytes]] = []

    def receive() -> None:
        server: Any = SimpleNamespace(
            authenticate_remote_host=lambda _: "host-a", serve=lambda _, host, message: served.append((host, message))
        )
        transport, end = FakeTransport(), IncomingConnectionProtocol(server, 5)
        end.connection_made(transport)
        for place in range(0, len(stream), size):
            if not transport.closing:
                end.data_received(stream[place : place + size])
        if len(opening) > links.MAX_OPENING_MESSAGE_BYTES:
            assert transport.closing
            assert served == []
        else:
            assert served == [("host-a", opening)]
            assert end.early_data == rest
        end.connection_lost(None)

    run_in_virtual_time(receive)


class FakeTransport(asyncio.Transport):
    """Discards everything written, and records the end."""

    def __init__(self) -> None:
        super().__init__()
        self.closing = False

    def write(self, data: Buffer) -> None:
        """Discard the data."""

    def is_closing(self) -> bool:
        """Whether it was closed."""
        return self.closing

    def close(self) -> None:
        """Record the end."""
        self.closing = True

    def abort(self) -> None:
        """Record the end."""
        self.closing = True

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Nothing is buffered."""

    def pause_reading(self) -> None:
        """Tests go on sending."""
