"""The control messages and frames of a security module."""

import asyncio
from typing import get_args

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.domain import change_request as changes
from keystead.core.domain import domain_token, genesis
from keystead.core.keys import erasure_summary
from keystead.core.keys.receipt import RECEIPT_REQUEST_NAMESPACE
from keystead.core.protocols.module_session import handshake, messages, rewrapping, work
from keystead.identifiers import key_arn
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import RecipientKey
from keystead.services.security_module import server
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.deleted_keys import make_overdue_key
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain, ModuleHost
from tests.simulators.regions import FAR, NEAR, Regions
from tests.simulators.shredded_key import ShreddedKey
from tests.unit.access.channel import RecordingChannel
from tests.unit.access.installation import corrupt
from tests.unit.access.variants import vary_approval, vary_signer

NEED_NO_SIGNATURE = {
    # They return public facts, or sealed data.
    messages.Identify,
    messages.ReadAlarm,
    messages.ReadAlarmAge,
    messages.ReadDiskSpace,
    messages.ReadForwardedChanges,
    messages.ReadPromised,
    # The module acts only on what a sealed record says, and stores nothing.
    messages.AttestDue,
    messages.FindDamage,
    messages.FindDestruction,
    messages.FindPendingReplication,
    messages.ReadSchedules,
    messages.ReadFullSchedules,
    messages.FindWaitingPeriod,
    messages.InspectDeletion,
    messages.InspectErasure,
    messages.ReportBoundKeys,
    messages.RotateDue,
    messages.WriteReplication,
    # An offer has no effect until a quorum accepts it, and an active member refuses to destroy its keys.
    messages.MakeOffer,
    messages.AttestDestruction,
    # spec/format-level.md, section 5
    messages.UseFormatLevel,
    # spec/clock-gaps.md, section 5
    messages.UseHoldTerms,
    # The ticket shows that the sender submitted the request.
    messages.ReportChangeResult,
}


def prepare_genesis(kind):
    """The same seed gives the same modules, so one domain provides the documents for its blank twin."""
    founded = ModuleDomain().install_genesis()
    host = ModuleDomain().hosts[0]
    host.pinned = founded.state.domain_id
    codec = genesis.GENESIS_DOCUMENT_CODEC
    document = codec.decode(founded.drafted if kind is messages.SignGenesis else founded.genesis)
    first, second, *others = document.operators
    forged = replace(document, operators=(replace(first, signature=second.signature), second, *others))
    return host, kind(codec.encode(document)), [(kind(codec.encode(forged)), errors.SignatureError)]


def prepare_proposal(domain):
    return domain.hosts[0], *vary_approval(domain, changes.AddDomainKey(), messages.Propose)


def prepare_abandonment(domain):
    token = domain.propose(changes.AddDomainKey())
    domain.collect_install_promises(token)
    change = changes.AbandonPendingDomainToken(domain_token.hash_token(token), ())
    return domain.hosts[0], *vary_approval(domain, change, messages.ReleaseSuccessor)


def prepare_discarding(domain):
    front_end = FrontEnd(domain)
    key = front_end.create()
    arn = key_arn(REGION, ACCOUNT, key)
    record = replace(front_end.records[key], tokens={1: b"damaged"})
    change = changes.DiscardDamagedKeys((changes.DamagedKey(arn, (1,)),))
    return domain.hosts[0], *vary_approval(domain, change, lambda signed: messages.DiscardDamage(signed, arn, record))


def prepare_undeletion(domain):
    change, record = make_overdue_key(domain)
    return domain.hosts[0], *vary_approval(domain, change, lambda signed: messages.UndeleteKey(signed, record))


def prepare_promise(domain):
    token = domain.propose(changes.AddDomainKey())
    forged = messages.PromiseSuccessor(corrupt(token))
    return domain.hosts[1], messages.PromiseSuccessor(token), [(forged, errors.SignatureError)]


def prepare_installation(domain):
    token = domain.propose(changes.AddDomainKey())
    own, other = domain.collect_install_promises(token)
    refused = [
        (messages.Ingest(corrupt(token), (own, other)), errors.SignatureError),
        (messages.Ingest(token, (own, corrupt(other))), errors.SignatureError),
        (messages.Ingest(token, (own,)), errors.PromiseMissing),
    ]
    return domain.hosts[0], messages.Ingest(token, (own, other)), refused


def prepare_skipping(_):
    domain = BoundedDomain()
    host = domain.make_host()
    domain.catch_up(host)
    base, token = domain.rotate().tokens[-2:]
    own, other = domain.promised[-1]
    refused = [
        (messages.SkipToCheckpoint(corrupt(base), token, (own, other)), errors.WrongPredecessor),
        (messages.SkipToCheckpoint(base, corrupt(token), (own, other)), errors.SignatureError),
        (messages.SkipToCheckpoint(base, token, (own,)), errors.PromiseMissing),
    ]
    return host, messages.SkipToCheckpoint(base, token, (own, other)), refused


def add_member_without_keys(domain):
    """Return a new member, and the request for its domain keys."""
    newcomer = ModuleHost("newcomer", domain, 9)
    newcomer.pinned = domain.state.domain_id
    domain.change(changes.AddMember(newcomer.member))
    newcomer.call(messages.AdoptGenesis(domain.genesis))
    for token, promises in zip(domain.tokens, domain.promised, strict=True):
        newcomer.call(messages.Ingest(token, promises))
    return newcomer, messages.ExportRandomKey(newcomer.module.membership.confirm_installed_domain_token())


def prepare_key_export(domain):
    _, request = add_member_without_keys(domain)
    return domain.hosts[0], request, [(messages.ExportRandomKey(corrupt(request.statement)), errors.SignatureError)]


def prepare_key_import(domain):
    newcomer, request = add_member_without_keys(domain)
    sealed = domain.hosts[0].call(request).sealed
    return newcomer, messages.ImportRandomKey(sealed), [(messages.ImportRandomKey(corrupt(sealed)), errors.SealError)]


def prepare_summary(_domain):
    shredded = ShreddedKey().rotate()
    record, claims = shredded.record, bytes(32)

    def sign(operator, signing_key):
        content = erasure_summary.build_request_content(record.head, claims)
        signature = signing_key.sign(erasure_summary.REQUEST_NAMESPACE, content)
        return messages.SignErasureSummary(record.head, record.tokens, operator, signature, claims)

    request, refused = vary_signer(shredded.domain, sign)
    other_claims = replace(request, claims_digest=sha256(b"other"))
    return shredded.domain.hosts[0], request, [*refused, (other_claims, errors.SignatureError)]


def prepare_receipt(_domain):
    shredded = ShreddedKey().rotate()
    domain = shredded.domain
    record = shredded.record

    def sign(operator, signing_key):
        signature = signing_key.sign(RECEIPT_REQUEST_NAMESPACE, sha256(record.head))
        return messages.SignReceipt(record.head, record.tokens, operator, signature)

    return domain.hosts[0], *vary_signer(domain, sign)


def prepare_deletion(domain):
    front_end = FrontEnd(domain)
    key = front_end.create()
    front_end.submit_one("ScheduleKeyDeletion", b'{"KeyId": "%s"}' % key.encode(), front_end.records[key])
    record = front_end.records[key]
    domain.clock.time += 31 * 86_400_000
    own, other = (host.call(messages.AttestDue((record.head,))).statements[0] for host in domain.hosts)
    request = messages.EndDue(record.head, record.attachments, other)
    refused = [
        (replace(request, statement=corrupt(other)), errors.SignatureError),
        (replace(request, statement=own), errors.NotAgreed),
    ]
    return domain.hosts[0], request, refused


def prepare_replication(_domain):
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(NEAR, "EnableKeyRotation", KeyId=key)
    primary, replica = (asyncio.run(regions.of[name].repository.get_record(key)) for name in (NEAR, FAR))
    message = regions.of[NEAR].domain.hosts[0].call(messages.WriteReplication(primary)).replication_messages[FAR]
    refused = [(messages.ApplyReplication(corrupt(message), replica), errors.SignatureError)]
    return regions.of[FAR].domain.hosts[0], messages.ApplyReplication(message, replica), refused


def prepare_attachment(domain):
    session = domain.negotiate_session("front-end")
    request = messages.Attach(session.operator, session.operator_key_token, bytes(16))
    refused = [
        (replace(request, operator_key_token=corrupt(session.operator_key_token)), errors.SealError),
        (replace(request, operator=domain.operators["carrier"].id), errors.WrongOperator),
    ]
    return domain.hosts[0], request, refused


def prepare_negotiation(domain):
    def sign(operator, key):
        def answer_greeting(greeting):
            ephemeral = RecipientKey.generate(domain.randomness)
            arguments = (domain.state.domain_id, greeting, ephemeral, bytes(16), domain.clock.now())
            return messages.Negotiate(handshake.create_hello(key, operator, *arguments).hello)

        return answer_greeting

    return domain.hosts[0], *vary_signer(domain, sign, permitted="front-end", forbidden=())


CASES = {
    messages.AdoptGenesis: lambda _: prepare_genesis(messages.AdoptGenesis),
    messages.ApplyReplication: prepare_replication,
    messages.Attach: prepare_attachment,
    messages.DiscardDamage: prepare_discarding,
    messages.EndDue: prepare_deletion,
    messages.ExportRandomKey: prepare_key_export,
    messages.ImportRandomKey: prepare_key_import,
    messages.Ingest: prepare_installation,
    messages.Negotiate: prepare_negotiation,
    messages.PromiseSuccessor: prepare_promise,
    messages.Propose: prepare_proposal,
    messages.SkipToCheckpoint: prepare_skipping,
    messages.ReleaseSuccessor: prepare_abandonment,
    messages.SignGenesis: lambda _: prepare_genesis(messages.SignGenesis),
    messages.SignErasureSummary: prepare_summary,
    messages.SignReceipt: prepare_receipt,
    messages.UndeleteKey: prepare_undeletion,
}
"""Each function returns a module, a valid request, and variants of that request with their errors."""


def send(host, request):
    """Return the type of a request's error, or None. A function makes the request from the module's greeting."""
    channel = RecordingChannel(server.ModuleHandler(host.module))
    if callable(request):
        request = request(messages.decode_reply(channel.received[0]).response)
    response = messages.decode_reply(channel.exchange(messages.encode_call(1, request))).response
    return type(response.to_exception()) if isinstance(response, messages.ErrorResponse) else None


@pytest.mark.parametrize("kind", [kind for kind in get_args(messages.Request) if kind not in NEED_NO_SIGNATURE])
def test_a_control_message_needs_valid_signatures(kind):
    assert kind in CASES, "add the message to CASES, or with a reason to NEED_NO_SIGNATURE"
    host, request, refused = CASES[kind](ModuleDomain().install_domain_key())
    before = host.disk.snapshot()
    assert [send(host, variant) for variant, _ in refused] == [error for _, error in refused]
    assert host.disk.snapshot() == before
    assert send(host, request) is None


FRAME_TYPES = [name for name in vars(server) if name.endswith("_FRAME_TYPE")]


@pytest.mark.parametrize("kind", FRAME_TYPES)
def test_a_frame_needs_the_session_key_and_a_permission(kind):
    domain = ModuleDomain(1).install_domain_key()
    (host,) = domain.hosts
    front_end = FrontEnd(domain)
    record = front_end.records[front_end.create()]
    item = (front_end.make_work_item("CreateKey", b"{}"), front_end.voucher.operator_key_token)
    requests = work.encode_request_frame(work.pack_requests_into_frame([item]))
    records = rewrapping.encode_rewrap_request((rewrapping.WrappedKeyRecord(record.head, record.tokens),))
    content, permitted, error = {
        "KMS_REQUEST_FRAME_TYPE": (requests, "front-end", errors.NotPermitted),
        "REWRAP_FRAME_TYPE": (records, "carrier", errors.MayNotRewrap),
        "DOMAIN_KEY_USAGE_FRAME_TYPE": (rewrapping.encode_domain_key_usage_request(), "carrier", errors.MayNotRewrap),
    }[kind]

    def exchange(operator, alter=bytes):
        peer = host.connect_operator()
        peer.attach(domain.negotiate_session(operator), bytes(16))
        return peer.exchange(alter(peer.connection.seal_request(bytes(content))))

    before = host.disk.snapshot(), host.module.executor.request_count
    assert type(exchange(permitted, corrupt).to_exception()) is errors.ForgedFrame
    for operator in {"front-end", "carrier", "voucher"} - {permitted}:
        assert type(exchange(operator).to_exception()) is error
    assert (host.disk.snapshot(), host.module.executor.request_count) == before
    assert isinstance(exchange(permitted), bytes)
