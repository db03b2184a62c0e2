"""Builds the audit records for the requests of a frame (``spec/audit-trail.md``)."""

from collections.abc import Mapping, Sequence

from keystead import errors
from keystead.core.audit.blocks import Use, UseBlock, recorded_claims
from keystead.core.keys.record import OpenedKey
from keystead.core.operations.context import KeyUse
from keystead.core.operations.grant_constraints import encryption_context_of
from keystead.core.operations.lookup import EachKey, KeyIfAny, Keys, verify_lookup
from keystead.core.operations.preconditions import MAX_ENCRYPTION_CONTEXT, is_too_long
from keystead.core.protocols.module_session.work import RETRIED_CODES, Outcome
from keystead.core.protocols.proof import standing_part
from keystead.identifiers import AccountId, key_arn
from keystead.services.security_module.requests.stages import ItemWithKeys, VerifiedItem


def audit_block(
    proven: Sequence[VerifiedItem | Outcome],
    opened: Sequence[ItemWithKeys | Outcome],
    outcomes: Sequence[Outcome],
    batches: Sequence[tuple[ItemWithKeys, tuple[KeyUse, ...]]],
    now: int,
) -> UseBlock | None:
    """Return the audit block for these requests; None if there is nothing to record.

    The first three arguments are the results of the stages, with one entry per request. ``batches`` has the results of
    the items of each batch. Requests without a valid proof are omitted. So are requests that the front end will
    resubmit: those that need a custom key store first, had outdated records, or arrived before the module was ready.
    """
    standings: dict[bytes, int] = {}
    callers: list[bytes] = []
    keys = _KeyIndex()
    uses = []
    for request, with_keys, outcome in zip(proven, opened, outcomes, strict=True):
        if isinstance(request, Outcome) or outcome.key_store_request or outcome.code in RETRIED_CODES:
            continue
        stated = standing_part(request.item.proof)
        standing = standings.get(stated)
        if standing is None:
            standing = standings[stated] = len(standings)
            callers.append(recorded_claims(request.claims))
        found = next((found for batch, found in batches if batch is with_keys), ()) if batches else ()
        if not found:
            places, contexts = _requested(with_keys, outcome, request.item.body, keys)
            uses.append(Use(request.claims.id, standing, places, contexts, outcome.code))
        for use in found:
            places = tuple(map(keys.place, use.keys))
            uses.append(Use(request.claims.id, standing, places, use.contexts, use.code))
    return UseBlock(now, tuple(callers), tuple(keys.arns), tuple(uses)) if uses else None


class _KeyIndex:
    """The ARNs of the keys in a block."""

    __slots__ = ("_indexes", "arns")

    def __init__(self) -> None:
        self.arns: dict[str, int] = {}
        self._indexes: dict[OpenedKey, int] = {}

    def place(self, key: OpenedKey) -> int:
        """Return the index of a key, adding it if it is new."""
        place = self._indexes.get(key)
        if place is None:
            place = self._indexes[key] = self.named(key.metadata.arn)
        return place

    def named(self, arn: str) -> int:
        """Return the index of the key with this ARN, adding it if it is new."""
        return self.arns.setdefault(arn, len(self.arns))


def _requested(
    opened: ItemWithKeys | Outcome, outcome: Outcome, body: bytes, index: _KeyIndex
) -> tuple[tuple[int, ...], tuple[Mapping[str, str], ...]]:
    """Return the indexes of the keys that a request named or created, and the encryption contexts of the former."""
    named = _named_keys(opened, outcome.code) if isinstance(opened, ItemWithKeys) else ()
    places = [index.place(key) for key in named]
    contexts = [_context(opened, number, body) for number in range(len(named))]  # type: ignore[arg-type]  # has keys
    if outcome.change is not None:
        made = [key for key in outcome.change.keys if not (named and key.replaces)]
        places += [index.named(key_arn(key.region, key.account, key.key_id)) for key in made]
    return tuple(places), tuple(contexts)


def _context(opened: ItemWithKeys, place: int, body: bytes) -> Mapping[str, str]:
    """Return the encryption context for a key. An oversized one is omitted, so that it cannot flood the disk."""
    found = encryption_context_of(opened.request, place)
    return {} if not found or (len(body) > MAX_ENCRYPTION_CONTEXT and is_too_long(found)) else found


def _named_keys(opened: ItemWithKeys, code: str) -> tuple[OpenedKey, ...]:
    """Return the keys that the request names, but not the keys of a listing.

    The keys of a successful request are already verified. Those of a failed request are verified here, because a front
    end (T3) could supply the records of other keys to put false entries into the audit trail.
    """
    if not code and opened.operation.effect != "reading":
        return opened.keys
    claims = opened.claims
    try:
        lookup = opened.operation.lookup(opened.request, AccountId(claims.account), claims.proven_to)
        verify_lookup(lookup, opened.keys, opened.names)
    except errors.KeysteadError:
        return ()
    return opened.keys if isinstance(lookup, Keys | EachKey | KeyIfAny) else ()
