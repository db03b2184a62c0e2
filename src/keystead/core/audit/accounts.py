"""Separates the audit records of each account in a module's audit trail (``spec/audit-trail.md``, section 5).

A record belongs to the caller's account, and to each account whose key authorized the caller. As in AWS CloudTrail,
those other accounts do not see the caller's name.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from math import inf
from typing import Final, Literal

from msgspec.structs import replace

from keystead.core.audit import blocks
from keystead.core.audit.blocks import AccountEnd, AccountUses, Use, UseBlock
from keystead.core.ports import Buffer
from keystead.core.protocols.proof import VIA_SERVICE, encoded, standing_of

LEVEL: Final = 3
"""Lowest format level at which modules separate audit records by account."""
_ACCOUNT: Final = 4
_DENIED: Final = frozenset(
    {"AccessDeniedException", "LimitExceededException", "NotFoundException", "ThrottlingException"}
)
"""Error codes that a request can get before policies have authorized the caller to use a key."""
_ITEMS: Final = " (items "
"""Separates each error code of a batch from the numbers of the items that failed with it."""
_TOLD: Final = frozenset({"aws:sourceip", "aws:useragent", VIA_SERVICE})
"""The caller's condition keys that other accounts may see."""
PRINCIPAL_ID: Final = "aws:userid"
"""Other accounts always see this condition key."""
_LONG: Final = 1024 * 1024
"""An account's records are split above this size, so that each piece fits into a lookup response."""
_ENTRY: Final = 60
"""Approximate size of one account's entry in an AccountEnds block."""


class AccountChains:
    """Tracks the end of each account's hash chain in a module's audit trail."""

    def __init__(self, version: Literal[1, 2], ends: Mapping[str, AccountEnd], since: int = 0) -> None:
        """Continue from the given chain ends. Audit files of version 1 have no chains per account.

        ``since`` has the same meaning as in AccountEnds.
        """
        self.version: Final = version
        self.since: Final = since
        self.ends = dict(ends)
        self._next: dict[str, AccountEnd] = {}
        """Chain ends that take effect once the last built block is written."""
        self._unlisted = inf
        """Infinite until the first AccountEnds block is written."""

    def end(self, account: str) -> AccountEnd:
        """Return the end of an account's hash chain."""
        return self.ends.get(account, blocks.NO_USE)

    def block(self, frame: UseBlock) -> UseBlock | blocks.AccountBlock:
        """Return the block that stores the audit records of a frame."""
        if self.version == 1:
            return frame
        written: list[bytes] = []
        self._next = {}
        for account, own in _by_account(frame).items():
            uses = AccountUses(frame.time, account, self.end(account), own.standings, own.keys, own.uses)
            self._next[account] = _encode(uses, written)
        return blocks.AccountBlock(tuple(written))

    def wrote(self, size: int) -> None:
        """Record that a block of ``size`` bytes was written, and apply any pending chain ends."""
        self.ends |= self._next
        self._next = {}
        self._unlisted += size

    def due_list(self) -> blocks.AccountEnds | None:
        """Return the AccountEnds block for the start of an audit file, or None if the last one is recent enough.

        With many accounts and short files, an AccountEnds block in every file would take more space than the records.
        """
        is_due = self.version > 1 and self._unlisted >= _ENTRY * len(self.ends)
        return blocks.AccountEnds(self.since, dict(self.ends)) if is_due else None

    def listed(self) -> None:
        """Record that an AccountEnds block was written."""
        self._unlisted = 0


def ends_after(first: Buffer) -> Mapping[str, AccountEnd]:
    """Return each account's chain end after the first audit file, as if that version 1 file had version 2.

    New installations start with such a file: a module writes the old format until the coordinator has sent it the
    format level.
    """
    accounts, view = AccountChains(2, {}), memoryview(first)
    digest, end = blocks.FIRST_DIGEST, 0
    while (found := blocks.read_block(view, end, digest)) is not None:
        block, digest, end = found
        if isinstance(block, UseBlock):
            accounts.block(block)
            accounts.wrote(0)
    return accounts.ends


def _encode(uses: AccountUses, written: list[bytes]) -> AccountEnd:
    """Append an account's encoded records to ``written``, split if they are large; return the new chain end."""
    content, half = blocks.ACCOUNT_USES.encode(uses), len(uses.uses) // 2
    if len(content) > _LONG and half:
        end = _encode(replace(uses, uses=uses.uses[:half]), written)
        return _encode(replace(uses, before=end, uses=uses.uses[half:]), written)
    written.append(content)
    return AccountEnd(uses.last, blocks.account_digest(content))


@lru_cache(1024)
def _owner_of(arn: str) -> str:
    return "".join(arn.split(":", _ACCOUNT + 1)[_ACCOUNT : _ACCOUNT + 1])


@lru_cache(1024)
def _caller_of(standing: bytes) -> str:
    return standing_of(standing).account


@lru_cache(1024)
def _without_name(standing: bytes) -> bytes:
    """Reduce a caller's claims to those that other accounts may see: account, principal ID and request origin."""
    claims = standing_of(standing)
    own_id = claims.account if claims.attached is None else claims.attached.unique_id
    told = {name: value for name, value in claims.context.items() if name in _TOLD}
    context = {**told, PRINCIPAL_ID: claims.context.get(PRINCIPAL_ID, own_id)}
    return encoded(replace(claims, principal="", context=context, attached=None))


def _by_account(frame: UseBlock) -> dict[str, UseBlock]:
    """Group the audit records of a frame by the accounts that they belong to, which is nearly always one."""
    callers = list(map(_caller_of, frame.standings))
    accounts = {*callers, *map(_owner_of, frame.keys)}
    if len(accounts) == 1:
        return {callers[0]: frame}
    found: dict[str, list[Use]] = {}
    for use in frame.uses:
        # Only owners whose key authorized the caller get the record. Otherwise a caller could write into any account's
        # events, or discover keys, by naming ARNs.
        owners = [_owner_of(frame.keys[place]) for place in use.keys[: _admitted(use)]]
        for account in dict.fromkeys((callers[use.standing], *owners)):
            found.setdefault(account, []).append(use)
    return {account: _told(with_uses(frame, uses), account) for account, uses in found.items()}


def _admitted(use: Use) -> int:
    """Return how many of a record's leading keys are known to have authorized the caller.

    The first key is authorized first, so a failed request may have ended before any other key was evaluated.
    """
    failures = [failure.partition(_ITEMS) for failure in use.code.split("; ")]
    failed_items = sum([numbers.count(",") + 1 for _, _, numbers in failures if numbers])
    if not use.code or 0 < failed_items < len(use.contexts):
        return len(use.keys)
    return 0 if all(code in _DENIED for code, _, _ in failures) else 1


def keys_told(use: Use, keys: Sequence[str], caller: str) -> tuple[str, ...]:
    """Return the keys of a record that accounts may see: the caller's own, and those that authorized the caller.

    Showing other keys would reveal that they exist, who owns them, or which alias they have.
    """
    admitted = _admitted(use)
    return tuple([arn for place, arn in enumerate(keys) if place < admitted or _owner_of(arn) == caller])


def _told(frame: UseBlock, account: str) -> UseBlock:
    """Return the records with the callers from all other accounts anonymized."""
    standings = [one if _caller_of(one) == account else _without_name(one) for one in frame.standings]
    return replace(frame, standings=tuple(standings))


def with_uses(frame: UseBlock | AccountUses, uses: Sequence[Use]) -> UseBlock:
    """Return a block with only the given records, and only the claims and keys that they refer to."""
    standings = list(dict.fromkeys([use.standing for use in uses]))
    keys = list(dict.fromkeys([place for use in uses for place in use.keys]))
    return UseBlock(
        frame.time,
        tuple([frame.standings[place] for place in standings]),
        tuple([frame.keys[place] for place in keys]),
        tuple(
            [
                Use(use.id, standings.index(use.standing), tuple(map(keys.index, use.keys)), use.contexts, use.code)
                for use in uses
            ]
        ),
    )
