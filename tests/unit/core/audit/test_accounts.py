"""Audit trails that have the uses of each account apart."""

from msgspec import UNSET
from msgspec.structs import replace

from keystead.core.audit.accounts import AccountHashChainTracker
from keystead.core.audit.blocks import (
    ACCOUNT_RECORDS_CODEC,
    HEAD_OF_EMPTY_HASH_CHAIN,
    AuditRecord,
    GroupedRecordBlock,
    HashChainHead,
    RecordBlock,
    compute_account_digest,
    encode_audited_claims,
)
from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.reading import TrailReader, can_verify_file_on_its_own, iter_entries
from keystead.core.audit.writing import AuditTrail
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL, PermittedFormatLevel
from keystead.core.protocols.proof import decode_caller_claims
from keystead.identifiers import key_arn
from tests.simulators.audit_trails import (
    ACCOUNT,
    KEY_ARN,
    REGION,
    ROOT_CLAIMS,
    make_audit_block,
    make_session_claims,
    make_user_claims,
    resume_trail,
)
from tests.simulators.parties import make_module_identity
from tests.simulators.simulated_host import MemoryLog

SIGNING_KEY = make_module_identity("module-1").signing
ID = make_module_identity("module-1").id
OTHER = "444455556666"
OTHER_ACCOUNT_KEY_ARN = key_arn(REGION, OTHER, "00000000-0000-4000-8000-000000000003")


def start_audit_trail(log: MemoryLog) -> AuditTrail:
    """Return the trail of a module that has just started."""
    return AuditTrail(log, SIGNING_KEY, PermittedFormatLevel(MIN_WRITTEN_FORMAT_LEVEL))


def read(log: MemoryLog, first: int = 1) -> tuple[TrailReader, list[int]]:
    """Read a trail from some part on; return also the numbers of all uses."""
    reader = TrailReader()
    numbers = [entry.number for part in sorted(log.files) if part >= first for entry in reader.read(log.read(part))]
    return reader, numbers


def test_an_audit_record_concerns_the_caller_and_the_key_owner() -> None:
    """It counts once in the trail. Nobody can write into the trail of an account that does not admit him."""
    log = MemoryLog()
    trail = start_audit_trail(log)
    trail.record(make_audit_block(1, keys=(OTHER_ACCOUNT_KEY_ARN, KEY_ARN), contexts=({}, {})))
    trail.record(make_audit_block(2, keys=(OTHER_ACCOUNT_KEY_ARN,)))
    trail.record(make_audit_block(3, keys=(OTHER_ACCOUNT_KEY_ARN,), code="AccessDeniedException"))
    trail.record(make_audit_block(4, keys=(), contexts=()))
    reader, numbers = read(log)
    assert numbers == [1, 2, 3, 4]
    assert {account: end.uses for account, end in reader.accounts.items()} == {ACCOUNT: 4, OTHER: 2}
    assert (trail.get_account_chain_head(OTHER), trail.get_account_chain_head("000000000000")) == (
        reader.accounts[OTHER],
        HEAD_OF_EMPTY_HASH_CHAIN,
    )


def test_each_account_gets_only_its_own_audit_records() -> None:
    """Neither callers nor keys of other uses in the same frame."""
    first, second = (
        make_audit_block(1),
        make_audit_block(2, keys=(OTHER_ACCOUNT_KEY_ARN,), contexts=({"their": "context"},)),
    )
    use = AuditRecord(second.uses[0].id, 1, (1,), second.uses[0].contexts, "")
    stranger = (encode_audited_claims(replace(ROOT_CLAIMS, account=OTHER, context={"aws:sourceip": "192.0.2.9"})),)
    frame = RecordBlock(first.time, first.standings + stranger, first.keys + second.keys, (*first.uses, use))
    block = AccountHashChainTracker(2, {}).build_block(frame)
    assert isinstance(block, GroupedRecordBlock)
    mine, theirs = block.accounts
    assert [text in mine for text in (b"192.0.2.1", b"192.0.2.9", b"their", OTHER.encode())] == [True] + [False] * 3
    assert [text in theirs for text in (b"192.0.2.9", b"192.0.2.1", KEY_ARN.encode())] == [True, False, False]


def test_owners_of_keys_learn_no_names_of_others() -> None:
    """But the id of the principal, as from CloudTrail."""
    for caller, told in (
        (ROOT_CLAIMS, ACCOUNT),
        (make_user_claims("ada"), "AIDAEXAMPLE"),
        (make_session_claims("admin", "eve"), "AROAEXAMPLE:eve"),
    ):
        block = AccountHashChainTracker(2, {}).build_block(
            make_audit_block(1, keys=(OTHER_ACCOUNT_KEY_ARN,), standing=caller)
        )
        assert isinstance(block, GroupedRecordBlock)
        mine, theirs = (next(iter_entries(ID, ACCOUNT_RECORDS_CODEC.decode(one))) for one in block.accounts)
        assert mine.standing == decode_caller_claims(encode_audited_claims(caller))
        identity = build_cloudtrail_event(theirs).user_identity
        assert (identity.type, identity.principal_id, identity.account_id) == ("AWSAccount", told, ACCOUNT)
        assert {identity.arn, identity.user_name, identity.session_context} == {UNSET}


def test_long_audit_records_are_split() -> None:
    """So that a reader can send them."""
    chains, text = AccountHashChainTracker(2, {}), "a" * 8000
    uses = tuple([AuditRecord(bytes(16), 0, (0,), ({"": text},), "") for _ in range(300)])
    block = chains.build_block(RecordBlock(1, make_audit_block(1).standings, (KEY_ARN,), uses))
    assert isinstance(block, GroupedRecordBlock)
    before = HEAD_OF_EMPTY_HASH_CHAIN
    for encoded in block.accounts:
        piece = ACCOUNT_RECORDS_CODEC.decode(encoded)
        assert (piece.before, len(encoded) <= 2**20) == (before, True)
        before = HashChainHead(piece.last_sequence_number, compute_account_digest(encoded))
    chains.commit_block(0)
    assert chains.get_chain_head(ACCOUNT) == before
    assert before.uses == len(uses)


def test_a_trail_of_one_file_in_format_1_goes_on_in_format_2() -> None:
    """The chains cover its first records too, and no later writer returns to format 1."""
    log = MemoryLog()
    trail = resume_trail(log, SIGNING_KEY)
    trail.record(make_audit_block(1))
    trail.sign()
    assert read(log)[0].version == 1
    start_audit_trail(log).record(make_audit_block(2))
    resume_trail(log, SIGNING_KEY).record(make_audit_block(3))
    reader, numbers = read(log)
    assert (sorted(log.files), numbers, reader.version) == ([1, 2, 3], [1, 2, 3], 2)
    assert (reader.accounts[ACCOUNT].uses, reader.since) == (3, 0)


def test_an_old_audit_trail_reports_when_per_account_chains_started() -> None:
    """The module does not read all of it when it begins the chains."""
    log = MemoryLog()
    for number in (1, 2):
        resume_trail(log, SIGNING_KEY).record(make_audit_block(number, time=number))
    trail = start_audit_trail(log)
    assert (trail.get_account_chain_head(ACCOUNT), trail.per_account_chains_start_time) == (HEAD_OF_EMPTY_HASH_CHAIN, 3)
    trail.record(make_audit_block(3))
    assert (start_audit_trail(log).per_account_chains_start_time, read(log)[0].accounts[ACCOUNT].uses) == (3, 1)


def test_a_long_account_list_is_not_repeated_in_every_audit_file() -> None:
    """The module reads back to the last one when it starts, and does not give away what it needs for that."""
    log = MemoryLog()
    trail = start_audit_trail(log)
    for number in range(1000):
        trail.record(
            make_audit_block(number, keys=(), contexts=(), standing=replace(ROOT_CLAIMS, account=f"{number:012}"))
        )
    for number in range(10):
        trail.rotate_file_if_old(2**53)
        trail.record(make_audit_block(number))
    lists = [part for part in log.files if can_verify_file_on_its_own(log.read(part, 0, 4096))]
    assert lists == [1, 2]
    assert [trail.is_file_needed_for_restart(part) for part in (1, 2, 11)] == [False, True, True]
    again = start_audit_trail(log)
    assert again.get_account_chain_head(ACCOUNT) == trail.get_account_chain_head(ACCOUNT)
    assert [again.is_file_needed_for_restart(part) for part in (1, 2)] == [False, True]
    again.record(make_audit_block(1))
    assert can_verify_file_on_its_own(log.read(12))
    assert again.is_file_needed_for_restart(12) > again.is_file_needed_for_restart(11)
    assert read(log, 5)[0].accounts[ACCOUNT] == again.get_account_chain_head(ACCOUNT)
    del log.files[12], log.files[6]
    assert start_audit_trail(log).breaks.unacknowledged_count
