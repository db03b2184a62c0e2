"""Describes the key records that an operation needs. Front ends fetch them, and modules verify them.

Both compute the lookup from the request with the same pure functions, so a compromised front end gains nothing by
sending different records.
"""

from typing import Literal, TypeAlias

import msgspec

from keystead.core.keys.attachments import KeyTag, decode_tags
from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata
from keystead.core.keys.record import ALIASES_ATTACHMENT, TAGS_ATTACHMENT, KeyRecord, VerifiedKeyRecord
from keystead.core.operations.references import (
    AliasReference,
    KeyIdReference,
    KeyReference,
    is_in_account,
    verify_key_is_the_requested_one,
)
from keystead.errors import AliasMoved, RecordError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, is_key_id

TokenSelector: TypeAlias = int | Literal["none", "newest", "pending", "all"]
"""Which versions of a key's encrypted material (key tokens) to send with its record: one version by number, the newest,
the pending one, all, or none.
"""


class KeyLookup(msgspec.Struct, frozen=True, gc=False):
    """A lookup of one key's record, with the key tokens to include."""

    reference: KeyReference
    token: TokenSelector

    def is_requested_version_in(self, record: KeyRecord) -> bool:
        """Whether the record contains the requested version's key material. If it does not, it may be stale."""
        return not isinstance(self.token, int) or self.token in record.tokens

    def omit_unneeded_key_versions(self, record: KeyRecord) -> KeyRecord:
        """Return the record with only those versions of the encrypted key material that the request needs."""
        tokens = self._select_needed_key_versions(record.tokens)
        return record if tokens is record.tokens else KeyRecord(record.head, tokens, record.attachments)

    def _select_needed_key_versions(self, tokens: dict[int, bytes]) -> dict[int, bytes]:
        match self.token:
            case "none":
                return {}
            case "all":
                return tokens
            case "newest":
                return {max(tokens): tokens[max(tokens)]} if len(tokens) > 1 else tokens
            case "pending":
                return (
                    {PENDING_KEY_VERSION_NUMBER: tokens[PENDING_KEY_VERSION_NUMBER]}
                    if PENDING_KEY_VERSION_NUMBER in tokens
                    else {}
                )
            case number:
                # A version can still be pending here while another region uses it.
                held = number if number in tokens else PENDING_KEY_VERSION_NUMBER
                return {held: tokens[held]} if held in tokens else {}


class LookupOfRequiredKeys(msgspec.Struct, frozen=True, gc=False):
    """A lookup of keys that must all exist, in this order. Empty for operations that need no key."""

    lookups: tuple[KeyLookup, ...] = ()

    def sort_by_ownership(self, account: str) -> list[tuple[int, KeyLookup]]:
        """Return (index, lookup) pairs, sorted so that keys in the caller's own account come before all other keys.

        Missing keys must be reported in this order. Otherwise an error about the caller's own key would show that the
        lookup of another account's key had succeeded, and so reveal that this key exists.
        """
        return sorted(enumerate(self.lookups), key=lambda entry: not is_in_account(entry[1].reference, account))


class LookupOfOptionalKeys(msgspec.Struct, frozen=True, gc=False):
    """A lookup that returns those of these keys that exist, in order.

    A missing key fails only the batch items that need it.
    """

    lookups: tuple[KeyLookup, ...]


class LookupOfOptionalKey(msgspec.Struct, frozen=True, gc=False):
    """A lookup of one key in any state, without tokens. It returns no record if the id or alias does not exist."""

    reference: KeyIdReference | AliasReference


class KeysPage(msgspec.Struct, frozen=True, gc=False):
    """A page of an account's keys: up to ``limit + 1`` records with ids above ``after``, in order of id.

    The extra record shows that there is another page. The records have no tokens and no attachments.
    """

    account: AccountId
    region: Region
    after: KeyId
    limit: int


class KmipObjectsPage(KeysPage, frozen=True, gc=False):
    """A page of those keys that the index lists as KMIP objects of one owner. The records include the attributes."""

    owner: str


class AliasesPage(msgspec.Struct, frozen=True, gc=False):
    """A page of an account's aliases: up to ``limit + 1`` names above ``after``, in order, with their keys' records."""

    account: AccountId
    region: Region
    after: AliasName
    limit: int


class SearchPage(msgspec.Struct, frozen=True, gc=False):
    """A page of an account's keys above ``after`` that may contain all ``words`` in their ids, aliases or tags.

    It has up to ``limit + 1`` records, sorted by id, with aliases and tags. If more keys follow, the list of names that
    comes with the records holds one entry: the id of the last key that was scanned.
    """

    account: AccountId
    region: Region
    after: KeyId
    words: tuple[str, ...]
    """Case-folded with ``str.casefold``."""
    limit: int
    with_policies: bool = False

    @property
    def is_selective(self) -> bool:
        """Whether a scan may have to pass over many keys to fill the page."""
        return bool(self.words)

    def may_match(self, key_id: KeyId, record: KeyRecord) -> bool:
        """Whether all search words occur in the key's ID, aliases or tags.

        The aliases and tags are searched without decoding them, so false positives are possible.
        """
        if not self.words:
            return True
        encoded = b"".join(
            (record.attachments.get(ALIASES_ATTACHMENT, b""), record.attachments.get(TAGS_ATTACHMENT, b""))
        )
        text = key_id + encoded.decode("utf-8", "ignore").casefold()
        return all(part in text for word in self.words for part in word.split("="))


class TaggedKeysPage(SearchPage, frozen=True, gc=False):
    """A page of the keys that have tags and pass all ``filters``. It must lack no key, unlike other pages."""

    filters: tuple[tuple[str, frozenset[str]], ...] = ()
    """Each has the key of a tag, and the accepted values. An empty set accepts every value."""
    key_ids: frozenset[KeyId] | None = None
    """If set, the page has only these keys, and no scan is needed."""

    @property
    def is_selective(self) -> bool:
        """True, because keys without tags never match."""
        return True

    def may_match(self, key_id: KeyId, record: KeyRecord) -> bool:
        """Whether the page selects the key, by its unverified tags; raises RecordError if they are damaged."""
        return self.selects(key_id, decode_tags(record.attachments.get(TAGS_ATTACHMENT, b"")))

    def selects(self, key_id: KeyId, tags: tuple[KeyTag, ...]) -> bool:
        """Whether a key with these tags belongs on the page. Tags are compared exactly, with case."""
        if not tags or (self.key_ids is not None and key_id not in self.key_ids):
            return False
        values = {tag.key: tag.value for tag in tags}
        return all(key in values and (not accepted or values[key] in accepted) for key, accepted in self.filters)


class RetirableGrantsPage(msgspec.Struct, frozen=True, gc=False):
    """A page of keys with grants that one principal may retire: up to ``limit + 1`` records from ``start`` on.

    The keys are sorted by id, and may belong to any account. The records include the grants. The handler filters the
    grants itself, so this lookup does not verify that the index was right.
    """

    region: Region
    principal: str
    """The principal as the request names it. Grants, and therefore the index, may use its unique id instead."""
    start: KeyId
    limit: int


Lookup: TypeAlias = (
    LookupOfRequiredKeys
    | LookupOfOptionalKeys
    | LookupOfOptionalKey
    | KeysPage
    | AliasesPage
    | RetirableGrantsPage
    | SearchPage
)


def verify_records_match_request(
    lookup: Lookup, keys: tuple[VerifiedKeyRecord, ...], names: tuple[AliasName, ...]
) -> None:
    """Verify that the decrypted key records are the ones that the lookup asks for.

    This stops a front end or the database from substituting another genuine record, such as a key that an attacker
    controls or a key of another account.

    Raises:
        RecordError: a wrong key, a wrong order, or a wrong number of keys.
    """
    if isinstance(lookup, LookupOfRequiredKeys):
        if len(lookup.lookups) != len(keys):
            raise RecordError("not as many records as the operation needs")
        for key_lookup, key in zip(lookup.lookups, keys, strict=True):
            verify_key_is_the_requested_one(key_lookup.reference, key)
    elif isinstance(lookup, LookupOfOptionalKeys):
        _reject_unrequested_records(lookup, keys)
    elif isinstance(lookup, LookupOfOptionalKey):
        verify_records_match_request(
            LookupOfRequiredKeys((KeyLookup(lookup.reference, "none"),)[: len(keys)]), keys, names
        )
    else:
        _verify_page_of_records(lookup, keys, names)


def _verify_page_of_records(
    lookup: KeysPage | SearchPage | AliasesPage | RetirableGrantsPage,
    keys: tuple[VerifiedKeyRecord, ...],
    names: tuple[AliasName, ...],
) -> None:
    match lookup:
        case KeysPage():
            _verify_owner_and_order_of_keys(lookup, keys, [key.metadata.key_id for key in keys])
        case SearchPage():
            _verify_search_page(lookup, keys, names)
        case RetirableGrantsPage():
            _verify_retirable_grants_page(lookup, [key.metadata for key in keys])
        case AliasesPage():
            _verify_aliases(lookup, keys, names)


def _reject_unrequested_records(lookup: LookupOfOptionalKeys, keys: tuple[VerifiedKeyRecord, ...]) -> None:
    rest = iter(keys)
    key, has_moved = next(rest, None), False
    for key_lookup in lookup.lookups:
        if key is not None and key_lookup.reference.refers_to(key):
            key = next(rest, None)
        else:
            has_moved = has_moved or isinstance(key_lookup.reference, AliasReference)
    if key is not None:
        raise AliasMoved("an alias no longer points to the key") if has_moved else RecordError("the record of no key")


def _verify_aliases(page: AliasesPage, keys: tuple[VerifiedKeyRecord, ...], names: tuple[AliasName, ...]) -> None:
    if len(names) != len(keys):
        raise RecordError("not as many names as records")
    _verify_owner_and_order_of_keys(page, keys, names)
    for name, key in zip(names, keys, strict=True):
        verify_key_is_the_requested_one(AliasReference(page.account, page.region, name), key)


def _verify_search_page(page: SearchPage, keys: tuple[VerifiedKeyRecord, ...], names: tuple[AliasName, ...]) -> None:
    order = [key.metadata.key_id for key in keys]
    _verify_owner_and_order_of_keys(page, keys, order)
    if len(names) > 1 or any(not is_key_id(name) or name < max([page.after, *order]) for name in names):
        raise RecordError("the search did not go on from the page before")


def _verify_owner_and_order_of_keys(
    page: KeysPage | AliasesPage | SearchPage,
    keys: tuple[VerifiedKeyRecord, ...],
    order: list[KeyId] | tuple[AliasName, ...],
) -> None:
    # Stops a front end from using a list operation to read the metadata of another account's keys.
    if any(key.metadata.account != page.account or key.metadata.region != page.region for key in keys):
        raise RecordError("a record of the page belongs to another account or region")
    if len(order) > page.limit + 1 or any(low >= high for low, high in zip((page.after, *order), order, strict=False)):
        raise RecordError("the records of the page are not in order")


def _verify_retirable_grants_page(page: RetirableGrantsPage, listed: list[KeyMetadata]) -> None:
    if any(metadata.region != page.region for metadata in listed):
        raise RecordError("a record of the page belongs to another region")
    order = [metadata.key_id for metadata in listed]
    if len(order) > page.limit + 1 or order != sorted(set(order)) or (order and order[0] < page.start):
        raise RecordError("the records of the page are not in order")
