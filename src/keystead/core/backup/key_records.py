"""Rebuilds the records of single keys from a full backup and the journal."""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from keystead.core import journal
from keystead.core.array_patches import apply_patch
from keystead.core.current_records import Fingerprint, to_fingerprint
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyChange
from keystead.errors import FormatError
from keystead.identifiers import AliasName, KeyId
from keystead.primitives.digest import sha256


class WholeKey(NamedTuple):
    """All rows of one key."""

    key: KeyChange
    """The change that would create it."""
    names: frozenset[AliasName] = frozenset()
    """Its entries in the index of aliases and KMIP objects."""

    @property
    def fingerprint(self) -> Fingerprint:
        """Identifies this state of the key."""
        return to_fingerprint(sha256(self.key.head))


def rebuild_records(key_id: KeyId, stored: WholeKey | None, changes: Iterable[bytes]) -> dict[Fingerprint, WholeKey]:
    """Return each state of a key that the encoded changes lead to.

    Unlike a replay, this goes on after a change that does not fit, such as a use of the key after its rollback.
    """
    states = {} if stored is None else {stored.fingerprint: stored}
    for content in changes:
        for change in journal.list_key_changes(content):
            before = states.get(to_fingerprint(change.replaces)) if change.replaces else WholeKey(change)
            if change.key_id == key_id and before is not None:
                with suppress(FormatError):
                    after = _apply(before, change, journal.CHANGE_CODEC.decode(content))
                    states[after.fingerprint] = after
    return states


def _apply(before: WholeKey, change: KeyChange, event: journal.RecordedChange) -> WholeKey:
    tokens = {token.version: token for token in (*before.key.tokens, *change.tokens)}
    attachments = before.key.attachments | change.attachments
    if isinstance(event, journal.GrantsChangedEvent):
        attachments[GRANTS_ATTACHMENT] = apply_patch(attachments.get(GRANTS_ATTACHMENT, b""), event.patch)
    targets: dict[AliasName, KeyId | None] = dict.fromkeys(before.names, change.key_id)
    if not isinstance(event, journal.KeysRewrappedEvent | journal.KeyRemovedEvent):
        targets |= {alias.name: alias.target for alias in event.change.aliases}
    key = replace(
        before.key,
        head=change.head,
        head_domain_key=change.head_domain_key,
        tokens=tuple(token for token in tokens.values() if token.version not in change.removed),
        attachments=attachments,
        replication_pending=before.key.replication_pending or change.replication_pending,
    )
    return WholeKey(key, frozenset(name for name, target in targets.items() if target == change.key_id))
