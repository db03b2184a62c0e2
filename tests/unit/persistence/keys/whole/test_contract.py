"""The contract of the key repository's ports, for every implementation."""

import asyncio
from typing import Any

import pytest

from keystead.core.domain_key_rotation.repository import RemainingKeyCounts
from keystead.core.keys.attachments import KeyGrant, encode_grants
from keystead.core.keys.kmip import format_name_index_entry, format_owner_index_entry
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
    KMIP_VALUE_ATTACHMENT,
    POLICY_ATTACHMENT,
    KeyChange,
    KeyRecord,
    KeyTokenChange,
    KeyTransaction,
)
from keystead.errors import ConflictError, DuplicateError, FencedError, QuotaExceeded
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from tests.unit.persistence.conftest import KEY_QUOTA
from tests.unit.persistence.keys.key_changes import (
    ACCOUNT,
    KEY,
    NAME,
    NEW,
    OLD,
    OTHER,
    REGION,
    UNKNOWN,
    make_alias_change,
    make_metadata_change,
    make_new_key_change,
    run,
)


def test_a_new_key_is_read_as_it_was_written(ports: Any) -> None:
    """Head, tokens and attachments come back in one record; an unknown id is None."""

    async def script(ports: Any) -> None:
        change = make_new_key_change()
        await ports.writer.apply(KeyTransaction((change,)))
        expected = KeyRecord(change.head, {1: b"token 1"}, {POLICY_ATTACHMENT: b"{}", ALIASES_ATTACHMENT: b"[]"})
        assert await ports.reader.get_record(KEY) == expected
        assert await ports.reader.get_record(OTHER) is None
        assert await ports.reader.count_keys() == 1

    run(ports, script)


def test_a_key_is_read_for_its_owner_alone(ports: Any) -> None:
    """If one is named: under another account or region there is no such key."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        assert await ports.reader.get_record(KEY, (ACCOUNT, REGION)) == await ports.reader.get_record(KEY)
        for owner in ((AccountId("444455556666"), REGION), (ACCOUNT, Region("eu-west-9"))):
            assert await ports.reader.get_record(KEY, owner) is None

    run(ports, script)


def test_an_alias_that_cannot_exist_is_unknown(ports: Any) -> None:
    """Clients may ask for any text."""

    async def script(ports: Any) -> None:
        for name in ("alias/a\0b", "\0", "alias/\u00e9'?", ""):
            assert await ports.reader.resolve_alias(ACCOUNT, REGION, AliasName(name)) is None

    run(ports, script)


def test_an_empty_attachment_is_kept(ports: Any) -> None:
    """Empty content is content."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(attachments={POLICY_ATTACHMENT: b""}),)))
        record = await ports.reader.get_record(KEY)
        assert record.attachments == {POLICY_ATTACHMENT: b""}

    run(ports, script)


def test_a_change_replaces_only_the_parts_it_names(ports: Any) -> None:
    """Tokens are added and replaced by version, attachments by kind."""

    async def script(ports: Any) -> None:
        first = make_new_key_change()
        await ports.writer.apply(KeyTransaction((first,)))
        tokens = (KeyTokenChange(1, NEW, b"token 1 again"), KeyTokenChange(2, NEW, b"token 2"))
        await ports.writer.apply(
            KeyTransaction(
                (
                    make_metadata_change(
                        b"head 2",
                        first.head,
                        head_domain_key=NEW,
                        tokens=tokens,
                        attachments={POLICY_ATTACHMENT: b"{2}"},
                    ),
                )
            )
        )
        expected = KeyRecord(
            b"head 2", {1: b"token 1 again", 2: b"token 2"}, {POLICY_ATTACHMENT: b"{2}", ALIASES_ATTACHMENT: b"[]"}
        )
        assert await ports.reader.get_record(KEY) == expected

    run(ports, script)


def test_tokens_are_removed_by_version(ports: Any) -> None:
    """Also that of what waits to become a version, at 0; what is not there need not be."""

    async def script(ports: Any) -> None:
        tokens = tuple(KeyTokenChange(version, OLD, b"token %d" % version) for version in (0, 1, 2))
        first = make_new_key_change(tokens=tokens)
        await ports.writer.apply(KeyTransaction((first,)))
        assert (await ports.reader.get_record(KEY)).tokens == {0: b"token 0", 1: b"token 1", 2: b"token 2"}
        second = make_metadata_change(
            b"head 2", first.head, removed=(0, 1, 3), tokens=(KeyTokenChange(3, OLD, b"token 3"),)
        )
        with_three = make_metadata_change(b"head 3", b"head 2", tokens=(KeyTokenChange(3, OLD, b"token 3"),))
        await ports.writer.apply(KeyTransaction((second,)))
        assert await ports.reader.get_record(KEY) == KeyRecord(b"head 2", {2: b"token 2"}, first.attachments)
        await ports.writer.apply(KeyTransaction((with_three,)))
        assert (await ports.reader.get_record(KEY)).tokens == {2: b"token 2", 3: b"token 3"}

    run(ports, script)


def test_a_key_no_longer_depends_on_the_domain_key_of_a_removed_token(ports: Any) -> None:
    """So that nothing keeps the domain key."""

    async def script(ports: Any) -> None:
        first = make_new_key_change(head_domain_key=NEW)
        await ports.writer.apply(KeyTransaction((first,)))
        assert len(await ports.resting.list_keys_under_domain_key(OLD, KeyId(""), 10)) == 1
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"head 2", first.head, head_domain_key=NEW, removed=(1,)),))
        )
        assert await ports.resting.list_keys_under_domain_key(OLD, KeyId(""), 10) == []

    run(ports, script)


CONFLICTS: dict[str, KeyTransaction] = {
    "a head that was replaced meanwhile": KeyTransaction((make_metadata_change(b"head 2", b"head 0"),)),
    "a key of another account": KeyTransaction(
        (make_metadata_change(b"head 2", make_new_key_change().head, account=AccountId("999999999999")),),
    ),
    "a key of another region": KeyTransaction(
        (make_metadata_change(b"head 2", make_new_key_change().head, region=Region("eu-west-1")),)
    ),
    "a key that is not there": KeyTransaction(
        (make_metadata_change(b"head 2", make_new_key_change().head, key_id=OTHER),)
    ),
    "an alias that points elsewhere": KeyTransaction((), (make_alias_change(NAME, KEY, OTHER),)),
    "an alias that is not there, moved": KeyTransaction((), (make_alias_change(AliasName("alias/none"), KEY, KEY),)),
    "an alias that is not there, removed": KeyTransaction((), (make_alias_change(AliasName("alias/none"), None, KEY),)),
    "an alias that points elsewhere, removed": KeyTransaction((), (make_alias_change(NAME, None, OTHER),)),
    "an alias that was not read, removed": KeyTransaction((), (make_alias_change(NAME, None, None),)),
    "a name that is neither given nor taken": KeyTransaction(
        (), (make_alias_change(AliasName("alias/none"), None, None),)
    ),
    "an alias for a key that is not there": KeyTransaction(
        (), (make_alias_change(AliasName("alias/new"), OTHER, None),)
    ),
}


@pytest.mark.parametrize("change", CONFLICTS.values(), ids=CONFLICTS.keys())
def test_a_change_based_on_a_stale_read_is_rejected(ports: Any, change: KeyTransaction) -> None:
    """Compare and swap, for heads and for names."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),), (make_alias_change(NAME, KEY, None),)))
        before = await ports.reader.get_record(KEY)
        with pytest.raises(ConflictError):
            await ports.writer.apply(change)
        assert await ports.reader.get_record(KEY) == before
        assert await ports.reader.resolve_alias(ACCOUNT, REGION, NAME) == KEY

    run(ports, script)


def test_key_ids_and_alias_names_are_unique(ports: Any) -> None:
    """The second CreateKey with the same id, and the second CreateAlias with the same name, change nothing."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),), (make_alias_change(NAME, KEY, None),)))
        with pytest.raises(DuplicateError):
            await ports.writer.apply(KeyTransaction((make_new_key_change(head=b"another"),)))
        with pytest.raises(DuplicateError):
            await ports.writer.apply(
                KeyTransaction((make_new_key_change(OTHER),), (make_alias_change(NAME, OTHER, None),))
            )
        assert (await ports.reader.get_record(KEY)).head == make_new_key_change().head
        assert await ports.reader.get_record(OTHER) is None
        assert await ports.reader.resolve_alias(ACCOUNT, REGION, NAME) == KEY

    run(ports, script)


def test_an_alias_is_moved_and_deleted(ports: Any) -> None:
    """An alias is given, moved and removed; in another region the same name is another."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(), make_new_key_change(OTHER)), (make_alias_change(NAME, KEY, None),))
        )
        await ports.writer.apply(KeyTransaction((), (make_alias_change(NAME, OTHER, KEY),)))
        assert await ports.reader.resolve_alias(ACCOUNT, REGION, NAME) == OTHER
        assert await ports.reader.resolve_alias(ACCOUNT, Region("eu-west-1"), NAME) is None
        await ports.writer.apply(KeyTransaction((), (make_alias_change(NAME, None, OTHER),)))
        assert await ports.reader.resolve_alias(ACCOUNT, REGION, NAME) is None

    run(ports, script)


FENCED_WRITE_CASES: dict[str, KeyChange] = {
    "a head under a fenced domain key": make_metadata_change(
        b"head 2", make_new_key_change().head, head_domain_key=OLD
    ),
    "a token under a fenced domain key": make_metadata_change(
        b"head 2", make_new_key_change().head, head_domain_key=NEW, tokens=(KeyTokenChange(2, OLD, b"token 2"),)
    ),
    "a head under an unknown domain key": make_metadata_change(
        b"head 2", make_new_key_change().head, head_domain_key=UNKNOWN
    ),
    "a token under an unknown domain key": make_metadata_change(
        b"head 2", make_new_key_change().head, head_domain_key=NEW, tokens=(KeyTokenChange(2, UNKNOWN, b"token 2"),)
    ),
    "a new key under a fenced domain key": make_new_key_change(OTHER),
}


@pytest.mark.parametrize("change", FENCED_WRITE_CASES.values(), ids=FENCED_WRITE_CASES.keys())
def test_nothing_is_written_under_a_fenced_domain_key(ports: Any, change: KeyChange) -> None:
    """Once a domain key is fenced no record under it is taken, and admitting it again does not open it."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        before = await ports.reader.get_record(KEY)
        await ports.fence.block_writes(OLD)
        await ports.fence.block_writes(UNKNOWN)
        await ports.fence.allow_writes(OLD, 3)
        with pytest.raises(FencedError):
            await ports.writer.apply(KeyTransaction((change,)))
        assert await ports.reader.get_record(KEY) == before
        assert await ports.reader.count_keys() == 1

    run(ports, script)


def test_a_record_under_a_fenced_domain_key_can_move_to_a_writable_one(ports: Any) -> None:
    """Re-sealing replaces head and tokens by ones under a writable domain key."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        await ports.fence.block_writes(OLD)
        rewrapped = make_metadata_change(
            b"head 2", make_new_key_change().head, head_domain_key=NEW, tokens=(KeyTokenChange(1, NEW, b"resealed"),)
        )
        await ports.writer.apply(KeyTransaction((rewrapped,)))
        assert (await ports.reader.get_record(KEY)).tokens == {1: b"resealed"}

    run(ports, script)


def test_a_change_is_applied_wholly_or_not_at_all(ports: Any) -> None:
    """The last part fails, so the first parts are not there."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        with pytest.raises(ConflictError):
            await ports.writer.apply(
                KeyTransaction(
                    (make_new_key_change(OTHER), make_metadata_change(b"head 2", make_new_key_change().head)),
                    (make_alias_change(NAME, KEY, OTHER),),
                )
            )
        assert await ports.reader.get_record(OTHER) is None
        assert (await ports.reader.get_record(KEY)).head == make_new_key_change().head

    run(ports, script)


def test_changes_that_wait_together_do_not_share_their_failures(ports: Any) -> None:
    """Of three changes at once, the one that conflicts fails and the others are durable."""

    async def script(ports: Any) -> None:
        changes = [
            KeyTransaction((make_new_key_change(),)),
            KeyTransaction((make_new_key_change(head=b"second"),)),
            KeyTransaction((make_new_key_change(OTHER),)),
        ]
        results = await asyncio.gather(*(ports.writer.apply(each) for each in changes), return_exceptions=True)
        assert [type(result) for result in results] == [type(None), DuplicateError, type(None)]
        assert await ports.reader.count_keys() == 2
        assert (await ports.reader.get_record(KEY)).head == make_new_key_change().head

    run(ports, script)


def test_pages_of_keys_follow_the_order_of_ids(ports: Any) -> None:
    """A page has heads alone, ends at its limit, and leaves other accounts and regions out."""

    async def script(ports: Any) -> None:
        ids = [KeyId(f"{number}0000000-0000-8000-8000-000000000000") for number in (3, 1, 2)]
        await ports.writer.apply(KeyTransaction(tuple(make_new_key_change(each) for each in ids)))
        await ports.writer.apply(KeyTransaction((make_new_key_change(KEY, account=AccountId("999999999999")),)))
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(OTHER, region=Region("eu-west-1"), attachments={}),))
        )
        first = await ports.reader.list_keys(ACCOUNT, REGION, KeyId(""), 2)
        assert first == [KeyRecord(make_new_key_change(each).head, {}, {}) for each in (ids[1], ids[2])]
        rest = await ports.reader.list_keys(ACCOUNT, REGION, ids[2], 2)
        assert [record.head for record in rest] == [make_new_key_change(ids[0]).head]
        elsewhere = await ports.reader.list_keys(ACCOUNT, Region("eu-west-1"), KeyId(""), 2)
        assert elsewhere == [KeyRecord(make_new_key_change(OTHER).head, {}, {})]

    run(ports, script)


def test_pages_of_metadata_records_include_every_owner(ports: Any) -> None:
    """In order of id, whoever owns the keys."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(OTHER, account=AccountId("999999999999")), make_new_key_change()))
        )
        heads = sorted((each, make_new_key_change(each).head) for each in (KEY, OTHER))
        assert await ports.reader.list_sealed_metadata(KeyId(""), 2) == heads
        assert await ports.reader.list_sealed_metadata(KeyId(""), 1) == heads[:1]
        assert await ports.reader.list_sealed_metadata(heads[0][0], 2) == heads[1:]

    run(ports, script)


def test_keys_are_listed_while_their_replication_is_pending(ports: Any) -> None:
    """Whether a key is new or changed; others are not among them."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(replication_pending=True), make_new_key_change(OTHER)))
        )
        first, second = sorted((KEY, OTHER))
        assert await ports.reader.list_keys_awaiting_replication(KeyId(""), 2) == [(KEY, make_new_key_change().head)]
        await ports.writer.apply(
            KeyTransaction(
                (
                    make_metadata_change(
                        b"head 2", make_new_key_change(OTHER).head, key_id=OTHER, replication_pending=True
                    ),
                )
            )
        )
        found = await ports.reader.list_keys_awaiting_replication(KeyId(""), 2)
        assert [key for key, _ in found] == [first, second]
        assert await ports.reader.list_keys_awaiting_replication(first, 2) == found[1:]
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"head 2", make_new_key_change().head),)))
        assert await ports.reader.list_keys_awaiting_replication(KeyId(""), 2) == [(OTHER, b"head 2")]

    run(ports, script)


def test_kmip_objects_are_listed_by_owner_and_not_as_aliases(ports: Any) -> None:
    """Both kinds of entry share one index."""

    async def script(ports: Any) -> None:
        for key_id, owners in ((KEY, ("nas", "nas2")), (OTHER, ("nas",))):
            entries = [
                *(format_owner_index_entry(owner, key_id) for owner in owners),
                format_name_index_entry("nas", key_id.encode()),
            ]
            key = make_new_key_change(
                key_id, attachments={KMIP_ATTRIBUTES_ATTACHMENT: b"attributes", KMIP_VALUE_ATTACHMENT: b"v"}
            )
            await ports.writer.apply(
                KeyTransaction((key,), tuple(make_alias_change(entry, key_id, None) for entry in entries))
            )
        first, second = (
            KeyRecord(make_new_key_change(key_id).head, {}, {KMIP_ATTRIBUTES_ATTACHMENT: b"attributes"})
            for key_id in (KEY, OTHER)
        )
        assert await ports.reader.list_kmip_objects(ACCOUNT, REGION, "nas", KeyId(""), 9) == [first, second]
        assert await ports.reader.list_kmip_objects(ACCOUNT, REGION, "nas", KeyId(""), 1) == [first]
        assert await ports.reader.list_kmip_objects(ACCOUNT, REGION, "nas", KEY, 9) == [second]
        assert await ports.reader.list_kmip_objects(ACCOUNT, REGION, "nas2", KeyId(""), 9) == [first]
        assert await ports.reader.list_kmip_objects(ACCOUNT, REGION, "na", KeyId(""), 9) == []
        assert await ports.reader.list_aliases(ACCOUNT, REGION, AliasName(""), 9) == []

    run(ports, script)


def test_pages_of_aliases_follow_the_order_of_names(ports: Any) -> None:
    """Each name comes with its key's head and aliases; order is that of bytes, so capitals come first."""

    async def script(ports: Any) -> None:
        names = [AliasName("alias/b"), AliasName("alias/B"), AliasName("alias/a")]
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(),), tuple(make_alias_change(each, KEY, None) for each in names))
        )
        page = await ports.reader.list_aliases(ACCOUNT, REGION, AliasName(""), 2)
        listed = KeyRecord(make_new_key_change().head, {}, {ALIASES_ATTACHMENT: b"[]"})
        assert page == [("alias/B", listed), ("alias/a", listed)]
        assert await ports.reader.list_aliases(ACCOUNT, REGION, AliasName("alias/a"), 2) == [("alias/b", listed)]
        assert await ports.reader.list_aliases(ACCOUNT, Region("eu-west-1"), AliasName(""), 2) == []

    run(ports, script)


BOB, CAROL = (f"arn:aws:iam::{ACCOUNT}:user/{name}" for name in ("bob", "carol"))


def make_grants_attachment(*retiring: str) -> dict[str, bytes]:
    """Return an attachment with a grant for each of these retiring principals."""
    grants = [
        KeyGrant(f"{number:064}", 1, ACCOUNT, BOB, principal, ("Encrypt",), None, "")
        for number, principal in enumerate(retiring)
    ]
    return {GRANTS_ATTACHMENT: encode_grants(tuple(grants))}


def test_keys_are_found_by_the_retiring_principals_of_their_grants(ports: Any) -> None:
    """In one region, of any account, from an id on, in order; with head and grants alone."""

    async def script(ports: Any) -> None:
        ids = sorted(KeyId(f"{number}0000000-0000-8000-8000-000000000000") for number in range(1, 5))
        accounts = (ACCOUNT, AccountId("999999999999"), ACCOUNT, ACCOUNT)
        retiring = ((BOB,), (CAROL, BOB), (CAROL, ""), ("",))
        keys = [
            make_new_key_change(
                each, account=account, attachments={POLICY_ATTACHMENT: b"{}"} | make_grants_attachment(*who)
            )
            for each, account, who in zip(ids, accounts, retiring, strict=True)
        ]
        await ports.writer.apply(KeyTransaction(tuple(keys)))
        await ports.writer.apply(
            KeyTransaction(
                (make_new_key_change(KEY, region=Region("eu-west-1"), attachments=make_grants_attachment(BOB)),)
            )
        )
        listed = [KeyRecord(key.head, {}, {GRANTS_ATTACHMENT: key.attachments[GRANTS_ATTACHMENT]}) for key in keys]
        page = ports.reader.list_keys_with_retirable_grants
        assert await page(REGION, BOB, KeyId(""), 5) == listed[:2]
        assert await page(REGION, CAROL, KeyId(""), 5) == listed[1:3]
        assert await page(REGION, CAROL, KeyId(""), 1) == listed[1:2]
        assert await page(REGION, CAROL, ids[2], 5) == listed[2:3]
        assert await page(REGION, "", KeyId(""), 5) == []
        assert len(await page(Region("eu-west-1"), BOB, KeyId(""), 5)) == 1

    run(ports, script)


def test_the_index_of_retiring_principals_follows_the_grants_of_a_key(ports: Any) -> None:
    """An account has one name; another change leaves what was; grants that end, or are all gone, are found no more."""

    async def script(ports: Any) -> None:
        async def found(principal: str) -> int:
            return len(await ports.reader.list_keys_with_retirable_grants(REGION, principal, KeyId(""), 5))

        first = make_new_key_change(attachments=make_grants_attachment(BOB, f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT))
        await ports.writer.apply(KeyTransaction((first,)))
        assert [await found(each) for each in (BOB, ACCOUNT, CAROL)] == [1, 1, 0]
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"2", first.head),)))
        assert [await found(each) for each in (BOB, ACCOUNT, CAROL)] == [1, 1, 0]
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"3", b"2", attachments=make_grants_attachment(CAROL)),))
        )
        assert [await found(each) for each in (BOB, ACCOUNT, CAROL)] == [0, 0, 1]
        with pytest.raises(ConflictError):
            await ports.writer.apply(
                KeyTransaction((make_metadata_change(b"4", b"2", attachments=make_grants_attachment(BOB)),))
            )
        assert [await found(each) for each in (BOB, ACCOUNT, CAROL)] == [0, 0, 1]
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"4", b"3", attachments={GRANTS_ATTACHMENT: b""}),))
        )
        assert [await found(each) for each in (BOB, ACCOUNT, CAROL)] == [0, 0, 0]

    run(ports, script)


@pytest.mark.slow
def test_the_key_quota_counts_existing_keys_per_account_and_region(ports: Any) -> None:
    """What is refused leaves nothing; other accounts and regions count for themselves, and other changes not at all.

    One that was gone and is there again counts again.
    """

    def numbered(number: int, **more: Any) -> KeyChange:
        return make_new_key_change(KeyId(f"{number:08}-1111-8111-8111-111111111111"), **more)

    async def script(ports: Any) -> None:
        first, last, more = numbered(1), numbered(KEY_QUOTA), numbered(KEY_QUOTA + 1)
        await ports.writer.apply(KeyTransaction(tuple([numbered(one) for one in range(1, KEY_QUOTA)])))
        with pytest.raises(QuotaExceeded):
            await ports.writer.apply(KeyTransaction((last, more), (make_alias_change(NAME, last.key_id, None),)))
        assert await ports.reader.get_record(last.key_id) is None
        assert await ports.reader.resolve_alias(ACCOUNT, REGION, NAME) is None
        await ports.writer.apply(KeyTransaction((last,)))
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"next", first.head, key_id=first.key_id),)))
        with pytest.raises(QuotaExceeded):
            await ports.writer.apply(KeyTransaction((more,)))
        await ports.writer.apply(KeyTransaction((numbered(9001, account=AccountId("999999999999")),)))
        await ports.writer.apply(KeyTransaction((numbered(9002, region=Region("eu-west-1")),)))
        count = await ports.reader.count_keys()
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"gone", b"next", key_id=first.key_id, ends=True),))
        )
        assert await ports.reader.count_keys() == count - 1
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"gone 2", b"gone", key_id=first.key_id),)))
        await ports.writer.apply(KeyTransaction((more,)))
        again = make_metadata_change(b"again", b"gone 2", key_id=first.key_id, revives=True)
        for one in (numbered(9003), again):
            with pytest.raises(QuotaExceeded):
                await ports.writer.apply(KeyTransaction((one,)))
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"gone", more.head, key_id=more.key_id, ends=True),))
        )
        await ports.writer.apply(KeyTransaction((again,)))
        with pytest.raises(QuotaExceeded):
            await ports.writer.apply(KeyTransaction((numbered(9003),)))

    run(ports, script)


def test_a_change_of_a_removed_key_is_a_conflict(ports: Any) -> None:
    """Although what belongs to the key would violate a constraint, too."""

    async def script(ports: Any) -> None:
        first = make_new_key_change()
        await ports.writer.apply(KeyTransaction((first,)))
        await ports.writer.remove(KEY, first.head)
        changed = make_metadata_change(b"head 2", first.head, tokens=(KeyTokenChange(2, OLD, b"token 2"),))
        with pytest.raises(ConflictError):
            await ports.writer.apply(KeyTransaction((changed,)))
        assert await ports.reader.get_record(KEY) is None

    run(ports, script)


def test_a_key_that_is_removed_leaves_nothing(ports: Any) -> None:
    """Its name is free, and others stay; a key whose head is another one by now is not removed."""

    async def script(ports: Any) -> None:
        change = make_new_key_change()
        await ports.writer.apply(
            KeyTransaction((change, make_new_key_change(OTHER)), (make_alias_change(NAME, KEY, None),))
        )
        with pytest.raises(ConflictError):
            await ports.writer.remove(KEY, b"another head")
        assert await ports.reader.get_record(KEY) is not None
        await ports.writer.remove(KEY, change.head)
        assert await ports.reader.get_record(KEY) is None
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(1, 0)
        await ports.writer.apply(KeyTransaction((), (make_alias_change(NAME, OTHER, None),)))
        with pytest.raises(ConflictError):
            await ports.writer.remove(KEY, change.head)

    run(ports, script)
