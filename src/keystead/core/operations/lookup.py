"""The records that an operation needs. Front ends fetch them; modules verify what was fetched.

Both run the same pure functions, so a front end gains nothing by sending other records.
"""

from typing import Literal, TypeAlias

import msgspec

from keystead.core.keys.metadata import PENDING, KeyMetadata
from keystead.core.keys.record import ALIASES, TAGS, KeyRecord, OpenedKey
from keystead.core.operations.references import AliasNamed, KeyNamed, Reference, is_in_account, verify_reference
from keystead.errors import AliasMoved, RecordError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, is_key_id

Token: TypeAlias = int | Literal["none", "newest", "pending", "all"]
"""Which key tokens to send with the record: one version's, the newest, the pending one, all, or none."""


class Wanted(msgspec.Struct, frozen=True, gc=False):
    """The record of one key."""

    reference: Reference
    token: Token

    def is_met_by(self, record: KeyRecord) -> bool:
        """Whether the record has the wanted token. If not, a newer copy of the record might."""
        return not isinstance(self.token, int) or self.token in record.tokens

    def trimmed(self, record: KeyRecord) -> KeyRecord:
        """Return the record with only the tokens that the module needs."""
        tokens = self._tokens(record.tokens)
        return record if tokens is record.tokens else KeyRecord(record.head, tokens, record.attachments)

    def _tokens(self, tokens: dict[int, bytes]) -> dict[int, bytes]:
        match self.token:
            case "none":
                return {}
            case "all":
                return tokens
            case "newest":
                return {max(tokens): tokens[max(tokens)]} if len(tokens) > 1 else tokens
            case "pending":
                return {PENDING: tokens[PENDING]} if PENDING in tokens else {}
            case number:
                held = number if number in tokens else PENDING  # a related key may be ahead by what waits here
                return {held: tokens[held]} if held in tokens else {}


class Keys(msgspec.Struct, frozen=True, gc=False):
    """The records of these keys, in this order. Empty for operations on no key."""

    wanted: tuple[Wanted, ...] = ()

    def list_own_first(self, account: str) -> list[tuple[int, Wanted]]:
        """Return the wanted records with their indexes, in the order in which missing keys must be reported.

        If the account's own keys came last, the error about one of them would reveal that the other key exists.
        """
        return sorted(enumerate(self.wanted), key=lambda entry: not is_in_account(entry[1].reference, account))


class EachKey(msgspec.Struct, frozen=True, gc=False):
    """The records of those of these keys that exist, in this order. What names the others fails by itself."""

    wanted: tuple[Wanted, ...]


class KeyIfAny(msgspec.Struct, frozen=True, gc=False):
    """The record of a key in any state, without tokens; no record if there is none of that id or alias."""

    reference: KeyNamed | AliasNamed


class KeysPage(msgspec.Struct, frozen=True, gc=False):
    """A page of an account's keys: up to ``limit + 1`` records with ids above ``after``, in order of id.

    The extra record tells that there is another page. The records have no tokens and no attachments.
    """

    account: AccountId
    region: Region
    after: KeyId
    limit: int


class AliasesPage(msgspec.Struct, frozen=True, gc=False):
    """A page of an account's aliases: up to ``limit + 1`` names above ``after``, in order, with their keys' records."""

    account: AccountId
    region: Region
    after: AliasName
    limit: int


class SearchedPage(msgspec.Struct, frozen=True, gc=False):
    """Keys of an account that may have all of these words in their ids, aliases or tags, with ids above ``after``.

    There are up to ``limit + 1`` records, in order of id, with aliases and tags. Their only name is the id of the last
    key that was looked at, if others follow it.
    """

    account: AccountId
    region: Region
    after: KeyId
    words: tuple[str, ...]
    """In lower case, as ``str.casefold`` returns it."""
    limit: int

    def may_have(self, key_id: KeyId, record: KeyRecord) -> bool:
        """Whether a record has the words somewhere. Nothing is decoded, so some records do not match after all."""
        if not self.words:
            return True
        written = b"".join((record.attachments.get(ALIASES, b""), record.attachments.get(TAGS, b"")))
        text = key_id + written.decode("utf-8", "ignore").casefold()
        return all(part in text for word in self.words for part in word.split("="))


class RetirablePage(msgspec.Struct, frozen=True, gc=False):
    """Keys with grants that one principal may retire: up to ``limit + 1`` records with ids from ``start`` on, in order.

    The keys may belong to any account. The records include the grants. The operation reads those itself, so this lookup
    does not verify that the index was right.
    """

    region: Region
    principal: str
    """As named in the request. Grants, and so the index, may have the unique id instead."""
    start: KeyId
    limit: int


Lookup: TypeAlias = Keys | EachKey | KeyIfAny | KeysPage | AliasesPage | RetirablePage | SearchedPage


def verify_lookup(lookup: Lookup, keys: tuple[OpenedKey, ...], names: tuple[AliasName, ...]) -> None:
    """Verify that the opened keys are the ones that were looked up.

    Raises:
        RecordError: a wrong key, a wrong order, or a wrong number of keys.
    """
    if isinstance(lookup, Keys):
        if len(lookup.wanted) != len(keys):
            raise RecordError("not as many records as the operation needs")
        for want, key in zip(lookup.wanted, keys, strict=True):
            verify_reference(want.reference, key)
    elif isinstance(lookup, EachKey):
        _verify_existing(lookup, keys)
    elif isinstance(lookup, KeyIfAny):
        verify_lookup(Keys((Wanted(lookup.reference, "none"),)[: len(keys)]), keys, names)
    else:
        _verify_list(lookup, keys, names)


def _verify_list(
    lookup: KeysPage | SearchedPage | AliasesPage | RetirablePage,
    keys: tuple[OpenedKey, ...],
    names: tuple[AliasName, ...],
) -> None:
    match lookup:
        case KeysPage():
            _verify_page(lookup, keys, [key.metadata.key_id for key in keys])
        case SearchedPage():
            _verify_searched(lookup, keys, names)
        case RetirablePage():
            _verify_retirable(lookup, [key.metadata for key in keys])
        case AliasesPage():
            _verify_aliases(lookup, keys, names)


def _verify_existing(lookup: EachKey, keys: tuple[OpenedKey, ...]) -> None:
    rest = iter(keys)
    key, has_moved = next(rest, None), False
    for want in lookup.wanted:
        if key is not None and want.reference.names(key):
            key = next(rest, None)
        else:
            has_moved = has_moved or isinstance(want.reference, AliasNamed)
    if key is not None:
        raise AliasMoved("an alias no longer points to the key") if has_moved else RecordError("the record of no key")


def _verify_aliases(page: AliasesPage, keys: tuple[OpenedKey, ...], names: tuple[AliasName, ...]) -> None:
    if len(names) != len(keys):
        raise RecordError("not as many names as records")
    _verify_page(page, keys, names)
    for name, key in zip(names, keys, strict=True):
        verify_reference(AliasNamed(page.account, page.region, name), key)


def _verify_searched(page: SearchedPage, keys: tuple[OpenedKey, ...], names: tuple[AliasName, ...]) -> None:
    order = [key.metadata.key_id for key in keys]
    _verify_page(page, keys, order)
    if len(names) > 1 or any(not is_key_id(name) or name < max([page.after, *order]) for name in names):
        raise RecordError("the search did not go on from the page before")


def _verify_page(
    page: KeysPage | AliasesPage | SearchedPage, keys: tuple[OpenedKey, ...], order: list[KeyId] | tuple[AliasName, ...]
) -> None:
    if any(key.metadata.account != page.account or key.metadata.region != page.region for key in keys):
        raise RecordError("a record of the page belongs to another account or region")
    if len(order) > page.limit + 1 or any(low >= high for low, high in zip((page.after, *order), order, strict=False)):
        raise RecordError("the records of the page are not in order")


def _verify_retirable(page: RetirablePage, listed: list[KeyMetadata]) -> None:
    if any(metadata.region != page.region for metadata in listed):
        raise RecordError("a record of the page belongs to another region")
    order = [metadata.key_id for metadata in listed]
    if len(order) > page.limit + 1 or order != sorted(set(order)) or (order and order[0] < page.start):
        raise RecordError("the records of the page are not in order")
