"""Compares two hosts' copies of the identity store, and merges diverged ones (``spec/identity-store.md``, section 6).

A field that only one copy changed gets that copy's value. If both copies may have changed it, the more restrictive
value wins, so every revocation survives. All hosts compute the same result.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import astuple, replace

from keystead.core.identities.entry_fields import (
    Entry,
    Fields,
    build_entry_from_fields,
    index_entries,
    split_entry_into_fields,
)
from keystead.core.identities.history import (
    ChangedFields,
    History,
    find_fields_changed_since_fork,
    is_superset_of_history,
    join_histories,
)
from keystead.core.identities.issuers import Issuer
from keystead.core.identities.key_merging import merge_record_encryption_keys, merge_session_keys
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion, index_default_versions
from keystead.core.identities.policy_intersection import DENY_ALL_POLICY, intersect_policies
from keystead.core.identities.principals import Identity
from keystead.core.identities.revocations import Revocation
from keystead.core.identities.store import IdentityStore

_ISSUER_TRUST_FIELDS: Final = frozenset({"url", "subject", "is_fetched"})
"""Issuer fields that determine which tokens are accepted, and whose values cannot be ranked by restrictiveness."""
_MAX_POLICY_NAME_CHARACTERS: Final = 128
_NO_OP_POLICY: Final = '{"Statement":{"Effect":"Deny","NotAction":"*","Resource":"*"}}'
"""A policy that neither allows nor denies anything."""


class StoreReconciliationAction(Enum):
    """The action to take on receiving another version of the identity store."""

    KEEP = auto()
    ADOPT = auto()
    MERGE = auto()
    EITHER = auto()
    """Both copies contain the same changes and have the same version number (generation), so either may be kept."""


class MergeResult(NamedTuple):
    """A merged identity store."""

    stored: IdentityStore
    conflicts: tuple[str, ...]
    """ARNs and issuer names for which one side's change may have been lost."""


def choose_reconciliation(
    own: IdentityStore, own_generation: int, other: IdentityStore, other_generation: int
) -> StoreReconciliationAction:
    """Decide whether to keep this host's identity store, adopt the other one, or merge both."""
    if own.history is not None and other.history is not None:
        has_other, is_in_other = (
            is_superset_of_history(own.history, other.history),
            is_superset_of_history(other.history, own.history),
        )
    else:
        # If a copy has no history, only the version numbers can be compared. A history is never removed, so a copy with
        # one cannot be the predecessor of a copy without one.
        has_other = other.history is None and (own_generation > other_generation or own == other)
        is_in_other = own.history is None and (other_generation > own_generation or own == other)
    if is_in_other and other_generation > own_generation:
        return StoreReconciliationAction.ADOPT
    if has_other and own_generation > other_generation:
        return StoreReconciliationAction.KEEP
    return StoreReconciliationAction.EITHER if has_other and is_in_other else StoreReconciliationAction.MERGE


def merge_stores(first: IdentityStore, second: IdentityStore) -> MergeResult:
    """Merge two copies of the identity store that have diverged."""
    first, second = sorted((first, second), key=msgspec.msgpack.encode)  # so that all hosts break ties alike
    merger = _EntryMerger(_DivergedStore.from_store(first, second), _DivergedStore.from_store(second, first))
    entries = merger.merge_entries()
    policies = merger.merge_policies_by_arn([entry for entry in entries if isinstance(entry, ManagedPolicy)])
    identities = merger.select_surviving_identities([entry for entry in entries if isinstance(entry, Identity)])
    ended = dict(sorted([astuple(entry) for entry in (*first.ended, *second.ended)]))
    # For each storage service, keep the lower reported key generation, so that old bucket keys are retained for longer.
    storage = {entry.operator: entry for entry in sorted((*first.storage, *second.storage), key=astuple, reverse=True)}
    trail = {end.operator: end for end in sorted((*first.trail, *second.trail), key=astuple)}
    has_history = first.history is not None or second.history is not None
    stored = IdentityStore(
        identities=tuple([merger.preserve_deny_statements(identity, policies) for identity in identities]),
        session_keys=merge_session_keys(first.session_keys, second.session_keys),
        bucket_keys=merge_record_encryption_keys(first.bucket_keys, second.bucket_keys),
        holders=max(first.holders, second.holders, key=astuple),
        storage=tuple(sorted(storage.values(), key=astuple)),
        key_store_keys=merge_record_encryption_keys(first.key_store_keys, second.key_store_keys),
        policies=tuple(policies.values()),
        trail=tuple(trail.values()),
        ended=tuple([Revocation(name, before) for name, before in ended.items()]),
        issuers=tuple(sorted([entry for entry in entries if isinstance(entry, Issuer)], key=lambda entry: entry.name)),
        history=join_histories(first.history or History(), second.history or History()) if has_history else None,
    )
    return MergeResult(stored, tuple(sorted(merger.conflicts)))


class _DivergedStore(NamedTuple):
    entries: Mapping[str, Entry]
    changed: ChangedFields
    policy_texts: Mapping[str, str]

    @classmethod
    def from_store(cls, stored: IdentityStore, other: IdentityStore) -> _DivergedStore:
        changed = ChangedFields(is_unknown=True)
        if stored.history is not None and other.history is not None:
            changed = find_fields_changed_since_fork(stored.history, other.history)
        return cls(index_entries(stored), changed, index_default_versions(stored.policies))

    def find_policy_text(self, text_or_arn: str) -> str:
        return self.policy_texts.get(text_or_arn, DENY_ALL_POLICY) if text_or_arn.startswith("arn:") else text_or_arn


class _EntryMerger:
    """Merges identities, managed policies and issuers, and collects the conflicts."""

    def __init__(self, first: _DivergedStore, second: _DivergedStore) -> None:
        self._first = first
        self._second = second
        self.conflicts: set[str] = set()

    def merge_entries(self) -> list[Entry]:
        """Merge the identities, managed policies and issuers of both stores, keeping their order.

        The result omits the entries that one store deleted, and those that a conflict removes.
        """
        merged: list[Entry | None] = []
        for entry_id, entry in {**self._first.entries, **self._second.entries}.items():
            first, second = self._first.entries.get(entry_id), self._second.entries.get(entry_id)
            if first is not None and second is not None:
                merged.append(first if first == second else self._merge_fields(entry_id, first, second))
            elif (author := self._find_store_that_changed_field(entry_id, "", "")) is not None:
                merged.append(author.entries.get(entry_id))
            else:
                self.conflicts.add(_get_entry_name(entry))
        return [entry for entry in merged if entry is not None]

    def merge_policies_by_arn(self, policies: Iterable[ManagedPolicy]) -> dict[str, ManagedPolicy]:
        """Return one managed policy for each ARN.

        Both identity stores may have created and attached a policy with the same ARN but a different document.
        """
        by_arn: dict[str, ManagedPolicy] = {}
        for policy in policies:
            twin = by_arn.setdefault(policy.arn, policy)
            if twin is not policy:
                self.conflicts.add(policy.arn)
                by_arn[policy.arn] = _intersect_managed_policies(twin, policy)
        return by_arn

    def select_surviving_identities(self, identities: list[Identity]) -> list[Identity]:
        """Return the identities that survive the merge. Only one identity is kept for each name.

        An account's service control policies are stored with its root user. If the merge removes a root user that has
        such policies, the account's other identities are dropped too, so that none is left unrestricted.
        """
        surviving = {identity.unique_id for identity in identities}
        unguarded_accounts = {
            entry.account
            for entry_id, entry in (*self._first.entries.items(), *self._second.entries.items())
            if entry_id not in surviving and isinstance(entry, Identity) and entry.kind == "root" and entry.policies
        }
        by_name = {
            identity.name: identity
            for identity in sorted(identities, key=lambda entry: (self._exists_in_both_stores(entry), entry.created))
            if identity.account not in unguarded_accounts
        }
        kept = {identity.unique_id for identity in by_name.values()}
        self.conflicts |= {identity.arn for identity in identities if identity.unique_id not in kept}
        return [identity for identity in identities if identity.unique_id in kept]

    def preserve_deny_statements(self, identity: Identity, policies: Mapping[str, ManagedPolicy]) -> Identity:
        """Where the merge detaches a managed policy because of a conflict, keep its Deny statements inline."""
        denials: dict[str, str] = {}
        for side in (self._first, self._second):
            before = side.entries.get(identity.unique_id)
            for arn in before.managed if isinstance(before, Identity) else ():
                is_attached = arn in identity.managed
                is_settled = self._find_store_that_changed_field(identity.unique_id, "managed", arn) is not None
                if (arn not in policies) if is_attached else not is_settled:
                    name = f"merged-{arn.rpartition('/')[2]}"[:_MAX_POLICY_NAME_CHARACTERS]
                    earlier = denials.get(name) or identity.inline_policies.get(name, "")
                    denials[name] = intersect_policies([side.find_policy_text(arn), earlier], [])
        if not denials:
            return identity
        self.conflicts.add(identity.arn)
        inline = identity.inline_policies | {name: text for name, text in denials.items() if text}
        managed = tuple([arn for arn in identity.managed if arn in policies])
        return replace(identity, policies=tuple(inline.values()), policy_names=tuple(inline), managed=managed)

    def _find_store_that_changed_field(self, entry_id: str, field: str, item: str) -> _DivergedStore | None:
        """Return the copy of the identity store that changed a field; None unless exactly one is known to have."""
        authors = [side for side in (self._first, self._second) if (entry_id, field, item) in side.changed]
        return authors[0] if len(authors) == 1 else None

    def _exists_in_both_stores(self, identity: Identity) -> bool:
        return identity.unique_id in self._first.entries and identity.unique_id in self._second.entries

    def _merge_fields(self, entry_id: str, first: Entry, second: Entry) -> Entry | None:
        first_fields, second_fields = split_entry_into_fields(first), split_entry_into_fields(second)
        merged: Fields = {}
        for field in first_fields | second_fields:
            first_value, second_value = first_fields.get(field), second_fields.get(field)
            author = self._find_store_that_changed_field(entry_id, *field)
            if first_value == second_value or author is not None:
                merged[field] = first_value if author is self._first else second_value
                continue
            self.conflicts.add(_get_entry_name(first))
            if isinstance(first, Issuer) and field[0] in _ISSUER_TRUST_FIELDS:
                return None
            if isinstance(first, ManagedPolicy) and isinstance(second, ManagedPolicy) and field[0] == "versions":
                merged[field] = split_entry_into_fields(_intersect_managed_policies(first, second))[field]
            else:
                merged[field] = self._choose_restrictive_value(field, first_value, second_value)
        return build_entry_from_fields(first, {field: value for field, value in merged.items() if value is not None})

    def _choose_restrictive_value(self, field: tuple[str, str], first: Any, second: Any) -> object:  # noqa: ANN401, C901, PLR0911 - by field
        """Return the more restrictive combination of two different values; None stands for an absent item."""
        match field:
            case "inline", _:
                return intersect_policies([first or ""], [second or ""]) or None
            case "trust", _:
                return intersect_policies([first], [second])
            case (("policies" | "boundary"), _) if not (first and second):
                return first or second
            case "policies", _:
                return (intersect_policies(first, second) or DENY_ALL_POLICY,)
            case "boundary", _:
                texts = [self._first.find_policy_text(first)], [self._second.find_policy_text(second)]
                return intersect_policies(*texts) or DENY_ALL_POLICY
            case (("keys" | "audiences" | "membership_claims"), ""):  # of an issuer
                return tuple([value for value in first if value in second])
            case "keys", _ if first is not None and second is not None:
                return replace(first, active=first.active and second.active)
            case _, "":
                return min(first, second)
            case _:
                return None


def _intersect_managed_policies(first: ManagedPolicy, second: ManagedPolicy) -> ManagedPolicy:
    """Merge two managed policies into one that allows only what both allow.

    Only their default versions are compared. The result is a copy of ``first`` with a single, new version.
    """
    number = max(first.newest, second.newest) + 1
    created = max(version.created for version in (*first.versions, *second.versions))
    text = first.text if first.text == second.text else intersect_policies([first.text], [second.text]) or _NO_OP_POLICY
    return replace(first, versions=(PolicyVersion(number, text, created),), default=number, newest=number)


def _get_entry_name(entry: Entry) -> str:
    return entry.name if isinstance(entry, Issuer) else entry.arn
