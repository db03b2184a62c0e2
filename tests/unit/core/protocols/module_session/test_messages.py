"""Encoding of control messages and frames' content: lossless, with one valid form."""

from typing import get_args

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.clock_gaps import Gap, Uptime
from keystead.core.domain.release import ProofOfAbandonedDomainToken
from keystead.core.domain.state import RootSlotKind
from keystead.core.keys.destruction import Destruction
from keystead.core.keys.record import AliasChange, KeyChange, KeyRecord, KeyTokenChange, KeyTransaction
from keystead.core.keys.schedule import HoldTerms, KeyDates, KeySchedule
from keystead.core.protocols.key_store_requests import BackingKeyMapping
from keystead.core.protocols.module_session import messages, work
from keystead.core.protocols.module_session.messages import (
    AdoptGenesis,
    ApplyReplication,
    ApplyReplicationResponse,
    Attach,
    AttachResponse,
    AttestDestruction,
    AttestDue,
    ConsentToAbandonResponse,
    DamagedKeyPartsResponse,
    DiscardDamage,
    DiskSpace,
    DomainTokenInstalledResponse,
    DomainTokenResponse,
    EndDue,
    ErrorResponse,
    ExportRandomKey,
    FindDamage,
    FindPendingReplication,
    GenesisSignatureResponse,
    Greeting,
    Identify,
    ImportRandomKey,
    Ingest,
    KeyForDomainTokenResponse,
    KeysDueForDeletionResponse,
    KmsKeyStatusesResponse,
    MakeOffer,
    ModulePublicKeysResponse,
    Negotiate,
    OfferResponse,
    PendingReplicationResponse,
    PromiseSuccessor,
    PromiseToInstallResponse,
    Propose,
    ReadAlarm,
    ReadDiskSpace,
    ReadPromised,
    ReleaseSuccessor,
    RepairedKeyRecordResponse,
    ReplicationMessagesResponse,
    ReportBoundKeys,
    Request,
    Response,
    RotateDue,
    ScheduledDeletionResponse,
    ScheduledRotationResponse,
    SealingKeysDestroyedResponse,
    SessionResponse,
    ShreddingReceiptResponse,
    SignGenesis,
    SignReceipt,
    SupportedFormatLevelsResponse,
    TamperAlarmResponse,
    UseFormatLevel,
    WriteReplication,
)
from keystead.core.protocols.module_session.work import (
    MAX_ITEMS_PER_FRAME,
    MAX_KEY_STORE_CALLS_PER_REQUEST,
    EncodedWorkItem,
    RequestFrame,
    ResponseFrame,
    WorkItem,
    WorkItemResult,
)
from keystead.errors import REFUSAL_CLASSES_BY_WIRE_CODE, FormatError, Refusal, WrongBody
from keystead.identifiers import AccountId, AliasName, DomainId, DomainKeyId, KeyId, ModuleId, OperatorId, Region

REQUESTS: list[Request] = [
    messages.FindDestruction(((b"before", b"after"),)),
    messages.InspectErasure(KeyRecord(b"head", {1: b"token"}, {})),
    messages.ReadSchedules((b"head",)),
    messages.ReadFullSchedules((b"head",)),
    messages.UseHoldTerms(HoldTerms(1, Uptime(3, (Gap(1, 2),)))),
    messages.FindWaitingPeriod(b"head", 1),
    messages.InspectDeletion(KeyRecord(b"head", {1: b"token"}, {})),
    messages.UndeleteKey(b"approved", KeyRecord(b"head", {1: b"token"}, {}), (AliasName("kmip/nas/id/1"),)),
    Identify(),
    SignGenesis(b"document"),
    Propose(b"approved"),
    PromiseSuccessor(b"token"),
    PromiseSuccessor(b"token", ProofOfAbandonedDomainToken(b"other token", b"approved", (b"release",))),
    ReleaseSuccessor(b"approved"),
    MakeOffer(),
    AttestDestruction(),
    SignReceipt(b"head", {1: b"token"}, OperatorId(bytes(16)), b"signature"),
    messages.SignErasureSummary(b"head", {1: b"token"}, OperatorId(bytes(16)), b"signature", bytes(32)),
    AttestDue((b"head", b"other")),
    EndDue(b"head", {"aliases": b"names"}, b"statement"),
    RotateDue((b"head", b"other")),
    ReadAlarm(),
    messages.ReadAlarmAge(),
    ReadPromised(),
    ReadDiskSpace(),
    ExportRandomKey(b"statement"),
    ImportRandomKey(b"sealed"),
    messages.ReadForwardedChanges(7),
    FindPendingReplication((b"head", b"other")),
    WriteReplication(KeyRecord(b"head", {1: b"token"}, {"policy": b"{}"})),
    ApplyReplication(b"letter", KeyRecord(b"head", {1: b"token"}, {"policy": b"{}"})),
    ReportBoundKeys(
        ((BackingKeyMapping("arn", "cks-1", "payments"), b"head"), (BackingKeyMapping("arn", "cks-1", "other"), b""))
    ),
    FindDamage(KeyRecord(b"head", {1: b"token"}, {})),
    DiscardDamage(b"approved", "arn", KeyRecord(b"head", {1: b"token"}, {})),
    UseFormatLevel(2),
    messages.ReportChangeResult("ticket", "NotStored:ConflictException"),
    Ingest(b"token", ()),
    messages.SkipToCheckpoint(b"base", b"token", (b"promise",)),
    Ingest(b"token", (b"promise", b"other")),
    AdoptGenesis(b"genesis"),
    Negotiate(b"hello"),
    Attach(OperatorId(bytes(16)), b"token", bytes(16)),
]
RESPONSES: list[Response] = [
    messages.ErasureResponse(is_marked=True, awaited_domain_keys=(bytes(16),), reversible_until=1),
    messages.SchedulesResponse((None, KeyDates(1, 2, 3, 4, is_pending_deletion=True))),
    messages.FullSchedulesResponse((None, KeySchedule(1, 2, 3, 4, is_pending_deletion=True, rule_set=5, expiry=6))),
    messages.WaitingPeriodResponse(1),
    messages.DestructionResponse((Destruction.ENDED,)),
    messages.DeletionResponse("arn", 1, is_deleted=True),
    messages.UndeletedKeyResponse(KeyTransaction(()), "ticket"),
    Greeting(ModuleId(bytes(16)), bytes(16), bytes(16), None, 0, None, None),
    Greeting(ModuleId(bytes(16)), bytes(16), bytes(16), DomainId(bytes(32)), 7, bytes(32), bytes(32)),
    ModulePublicKeysResponse(bytes(32), b"mldsa", b"sealing", RootSlotKind.FILE, "fingerprint"),
    GenesisSignatureResponse(b"signature"),
    DomainTokenResponse(b"token"),
    PromiseToInstallResponse(b"promise"),
    ConsentToAbandonResponse(b"release"),
    OfferResponse(b"offer"),
    SealingKeysDestroyedResponse(b"attestation"),
    ShreddingReceiptResponse(b"body", b"signature"),
    KeysDueForDeletionResponse((b"statement", b"")),
    ScheduledDeletionResponse(KeyTransaction(())),
    ScheduledRotationResponse((KeyTransaction(()), None)),
    TamperAlarmResponse(ModuleId(bytes(16)), bytes(16), 3, "the metadata record does not open"),
    messages.AlarmAgeResponse(1000, 2),
    messages.RefusedKeysResponse(("key",)),
    DiskSpace(ModuleId(bytes(16)), 10, 90, 2**40),
    KeyForDomainTokenResponse(b"sealed"),
    messages.ChangeResultResponse(is_recorded=True),
    messages.QueuedKeyChangesResponse((KeyTransaction(()),), 7),
    PendingReplicationResponse((True, False)),
    ReplicationMessagesResponse(KeyTransaction(())),
    ReplicationMessagesResponse(None, {Region("us-west-2"): b"letter"}),
    ApplyReplicationResponse(None, b"reply"),
    KmsKeyStatusesResponse(b"order"),
    DamagedKeyPartsResponse("arn", (1, 2)),
    DamagedKeyPartsResponse(None),
    RepairedKeyRecordResponse(KeyTransaction(())),
    RepairedKeyRecordResponse(None, is_lost=True),
    SupportedFormatLevelsResponse(2, {OperatorId(bytes(16)): 1}),
    DomainTokenInstalledResponse(1, bytes(32), b"statement"),
    SessionResponse(b"accept"),
    AttachResponse(1_700_000_000_000),
    ErrorResponse(44, "another body"),
]
RECORD = KeyRecord(b"head", {1: b"old", 2: b"new"}, {"policy": b"{}"})
CHANGE = KeyTransaction(
    (
        KeyChange(
            KeyId("k"),
            AccountId("1" * 12),
            Region("eu-west-1"),
            b"",
            b"head",
            DomainKeyId(bytes(16)),
            (KeyTokenChange(1, DomainKeyId(bytes(16)), b"token"),),
            {"tags": b"[]"},
        ),
    ),
    (AliasChange(AccountId("1" * 12), Region("eu-west-1"), AliasName("alias/a"), KeyId("k"), None),),
)
WORK = RequestFrame(
    (b"voucher",),
    (RECORD,),
    (EncodedWorkItem(b"proof", 0, b"body", (0,)), EncodedWorkItem(b"proof", 0, b"page", (), ("alias/a",))),
)
OUTCOMES = ResponseFrame(
    (
        WorkItemResult(bytes(32), "", None, b'{"Plaintext":"eA=="}', CHANGE),
        WorkItemResult(bytes(32), "NotFoundException", "no such key ä", b""),
    )
)


@pytest.mark.parametrize("request_", REQUESTS, ids=lambda value: type(value).__name__)
def test_calls_round_trip(request_: Request) -> None:
    """Decoding returns the encoded call."""
    assert messages.decode_call(messages.encode_call(7, request_)) == messages.RequestEnvelope(7, request_)


@pytest.mark.parametrize("answer", RESPONSES, ids=lambda value: type(value).__name__)
def test_replies_round_trip(answer: Response) -> None:
    """Decoding returns the encoded reply."""
    assert messages.decode_reply(messages.encode_reply(7, answer)) == messages.ResponseEnvelope(7, answer)


def test_every_message_is_tested() -> None:
    """Add new messages here too."""
    assert {type(one) for one in REQUESTS} == set(get_args(Request))
    assert {type(one) for one in RESPONSES} == set(get_args(Response))


@pytest.mark.parametrize("number", sorted(REFUSAL_CLASSES_BY_WIRE_CODE))
def test_a_refusal_keeps_its_type(number: int) -> None:
    """The operator raises the module's exception."""
    raised = REFUSAL_CLASSES_BY_WIRE_CODE[number]("why")
    error = messages.build_error_response(raised).to_exception()
    assert (type(error), str(error)) == (type(raised), "why")


def test_an_unknown_error_number_is_raised_as_a_generic_refusal() -> None:
    """It may be from a later version."""
    assert type(ErrorResponse(60_000, "new").to_exception()) is Refusal
    assert messages.build_error_response(WrongBody("x")) == ErrorResponse(44, "x")


def test_a_response_of_the_wrong_type_is_rejected() -> None:
    """The response raises FormatError."""
    assert messages.expect_response(
        GenesisSignatureResponse, GenesisSignatureResponse(b"signature")
    ) == GenesisSignatureResponse(b"signature")
    with pytest.raises(FormatError):
        messages.expect_response(GenesisSignatureResponse, PromiseToInstallResponse(b"promise"))


def test_other_kinds_and_versions_are_refused() -> None:
    """An empty message is also refused."""
    call = messages.encode_call(1, Identify())
    assert call[:2] == b"\x01\x01"
    for wrong in (b"", b"\x00", b"\x03" + call[1:]):
        with pytest.raises(FormatError):
            messages.get_message_kind(wrong)
    for wrong in (b"", b"\x01", b"\x01\x02" + call[2:], b"\x02\x01" + call[2:]):
        with pytest.raises(FormatError):
            messages.decode_call(wrong)


@pytest.mark.parametrize(
    "encoded",
    [
        messages.encode_call(1, Identify()) + b"\x00",
        messages.encode_call(1, Identify())[:-1],
        b"\x01\x01" + msgspec.msgpack.encode([1, [1, "another field"]]),
        b"\x01\x01" + msgspec.msgpack.encode([1, [99]]),
        b"\x01\x01" + msgspec.msgpack.encode([-1, [1]]),
        b"\x01\x01" + msgspec.msgpack.encode([1, [7, bytes(15), b"", bytes(16)]]),
        b"\x01\x01\x92\xcc\x01\x91\x01",
    ],
    ids=["trailing byte", "truncated", "extra field", "unknown tag", "negative number", "short id", "long integer"],
)
def test_a_malformed_call_is_refused(encoded: bytes) -> None:
    """There is one valid encoding."""
    with pytest.raises(FormatError):
        messages.decode_call(encoded)


def test_work_items_round_trip() -> None:
    """The encoding starts with the kind of content."""
    encoded = work.encode_request_frame(WORK)
    assert encoded[0] == work.get_content_kind(encoded) == work.KMS_REQUEST_FRAME_TYPE
    assert work.decode_request_frame(encoded) == WORK


def test_shared_records_are_included_once() -> None:
    """A record with other tokens or attachments counts as a different record."""
    again, other, bare = (
        KeyRecord(RECORD.head, dict(RECORD.tokens), dict(RECORD.attachments)),
        KeyRecord(b"other head", RECORD.tokens, RECORD.attachments),
        KeyRecord(RECORD.head, {}, {}),
    )
    asked = [
        (WorkItem(b"1", b"body", (RECORD,)), b"one"),
        (WorkItem(b"2", b"body", (again, other)), b"two"),
        (WorkItem(b"3", b"body", (bare,), ("alias/a",), (b"answer",), b"letter"), b"one"),
        (WorkItem(b"4", b"body", (other, RECORD)), b"two"),
    ]
    made = work.pack_requests_into_frame(asked)
    assert made.vouchers == (b"one", b"two")
    assert made.records == (RECORD, other, bare)
    assert made.items[2] == EncodedWorkItem(b"3", 0, b"body", (2,), ("alias/a",), (b"answer",), b"letter")
    for placed, (item, voucher) in zip(made.items, asked, strict=True):
        assert made.vouchers[placed.voucher] == voucher
        assert tuple(made.records[place] for place in placed.keys) == item.keys


def test_a_record_with_and_without_tokens_is_included_twice() -> None:
    """One item needs no token, and others need the newest."""
    bare = KeyRecord(RECORD.head, {}, RECORD.attachments)
    asked = [(WorkItem(b"1", b"body", (record,)), b"one") for record in (bare, RECORD, RECORD, bare, RECORD)]
    assert work.pack_requests_into_frame(asked).records == (bare, RECORD)


def test_the_size_of_a_frames_work_items_is_limited() -> None:
    """Shared data counts once. At least one item is included."""
    records = [KeyRecord(b"%d" % number, {}, {"grants": bytes(1000)}) for number in range(3)]
    asked = [(WorkItem(b"", b"body", (records[place],)), b"%d" % place) for place in (0, 0, 0, 1, 2)]
    for most, items, vouchers in ((0, 1, 1), (1100, 3, 1), (2100, 4, 2), (9999, 5, 3)):
        assert work.pack_requests_into_frame(asked, most) == work.pack_requests_into_frame(asked[:items])
        assert (
            len(work.pack_requests_into_frame(asked, most).vouchers)
            == len(work.pack_requests_into_frame(asked, most).records)
            == vouchers
        )


def test_outcomes_round_trip() -> None:
    """They are encoded to a buffer that can be wiped."""
    encoded = work.encode_response_frame(OUTCOMES)
    assert isinstance(encoded, bytearray)
    assert work.decode_response_frame(encoded) == OUTCOMES


def test_bodies_can_be_buffers() -> None:
    """So that the module can wipe them."""
    outcome = WorkItemResult(bytes(32), "", None, bytearray(b"{}"))
    assert work.decode_response_frame(work.encode_response_frame(ResponseFrame((outcome,)))).outcomes[0].body == b"{}"


@given(st.lists(st.tuples(st.sampled_from([0, 1, 255, 256, 412, 65_535, 65_536]), st.booleans()), max_size=9))
def test_secret_bodies_are_encoded_like_others(bodies: list[tuple[int, bool]]) -> None:
    """The test covers bodies of any length, in any order."""

    def encoded(*, hidden: bool) -> bytearray:
        written = [(b"x" * size, secret and hidden) for size, secret in bodies]
        return work.encode_response_frame(
            ResponseFrame(
                tuple(
                    WorkItemResult(bytes(32), "", None, bytearray(body) if secret else body, CHANGE)
                    for body, secret in written
                )
            )
        )

    assert encoded(hidden=True) == encoded(hidden=False)


@pytest.mark.parametrize(
    "wrong",
    [
        RequestFrame((b"voucher",), (), (EncodedWorkItem(b"proof", 1, b"body", ()),)),
        RequestFrame((b"voucher",), (), (EncodedWorkItem(b"proof", -1, b"body", ()),)),
        RequestFrame((), (), (EncodedWorkItem(b"proof", 0, b"body", ()),)),
        RequestFrame((b"voucher",), (RECORD,), (EncodedWorkItem(b"proof", 0, b"body", (0, 1)),)),
        RequestFrame((b"voucher",), (RECORD,), (EncodedWorkItem(b"proof", 0, b"body", (-1,)),)),
        RequestFrame((b"voucher",), (), (EncodedWorkItem(b"proof", 0, b"body", ()),) * (MAX_ITEMS_PER_FRAME + 1)),
        RequestFrame(
            (b"voucher",),
            (),
            (
                EncodedWorkItem(
                    b"proof", 0, b"body", (), key_store_responses=(b"",) * (MAX_KEY_STORE_CALLS_PER_REQUEST + 1)
                ),
            ),
        ),
    ],
    ids=[
        "voucher beyond",
        "voucher before",
        "no voucher",
        "record beyond",
        "record before",
        "too many items",
        "too many answers",
    ],
)
def test_invalid_work_items_are_refused(wrong: RequestFrame) -> None:
    """The frame has an index that does not exist, or too many items."""
    with pytest.raises(FormatError):
        work.decode_request_frame(work.encode_request_frame(wrong))


@pytest.mark.parametrize("content", [b"", b"\x00", b"\x02" + work.encode_request_frame(WORK)[1:]])
def test_content_of_another_kind_is_refused(content: bytes) -> None:
    """A later version could send such content."""
    with pytest.raises(FormatError):
        work.decode_request_frame(content)
    with pytest.raises(FormatError):
        work.decode_response_frame(content)


@given(st.binary(max_size=400))
def test_garbage_is_refused_or_canonical(garbage: bytes) -> None:
    """A decoded value encodes to the same bytes."""
    for prefix, decode in (
        (b"\x01\x01", messages.decode_call),
        (b"\x01\x01", messages.decode_reply),
        (b"\x01", work.decode_request_frame),
        (b"\x01", work.decode_response_frame),
    ):
        try:
            decoded = decode(prefix + garbage)
        except FormatError:
            continue
        assert prefix + msgspec.msgpack.encode(decoded) == prefix + garbage


@given(st.data())
def test_a_flipped_bit_gives_another_value_or_a_refusal(data: st.DataObject) -> None:
    """No two encodings have the same meaning."""
    encoded = bytearray(work.encode_request_frame(WORK))
    bit = data.draw(st.integers(0, len(encoded) * 8 - 1))
    encoded[bit // 8] ^= 1 << bit % 8
    try:
        assert work.decode_request_frame(encoded) != WORK
    except FormatError:
        return
