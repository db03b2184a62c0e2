"""Lookup tables for one version of the identity store, so that no request has to search it."""

import msgspec
from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.principals import Identity, PrincipalNameIndex
from keystead.core.identities.revocations import RevocationChecker
from keystead.core.identities.splice import TupleDiff, diff_tuples
from keystead.core.identities.store import IdentityStore
from keystead.identifiers import AccountId

_EMPTY_STORE = IdentityStore()


class IdentityStoreIndex(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """Immutable lookup tables, which contain no secret access keys. The default instance indexes an empty store."""

    stored: IdentityStore = _EMPTY_STORE
    """The store without secret access keys, with its entries in the same order."""
    identities: dict[str, Identity] = {}
    """Identities by ARN."""
    identities_by_name: dict[tuple[str, str, str], Identity] = {}
    """Identities by account, kind and name."""
    root_users: dict[AccountId, Identity] = {}
    """Root users, which hold the service control policies and the default key of their account."""
    policy_texts: dict[str, str] = {}
    """The default version of each managed policy, by ARN."""
    name_counts: dict[tuple[str, str, str], int] = {}
    """Number of identities by account, kind and lower-case name."""
    kind_counts: dict[tuple[str, str], int] = {}
    """Number of identities by account and kind."""
    account_bytes: dict[AccountId, int] = {}
    """Encoded size of the identities and managed policies of each account."""
    names: PrincipalNameIndex = PrincipalNameIndex(())
    revocation_checker: RevocationChecker = RevocationChecker((), ())
    valid_ids: dict[str, None] = {}
    """The unique ids of all identities, and the ids of all active access keys."""

    def __repr__(self) -> str:
        return f"IdentityStoreIndex({len(self.identities)} identities)"

    def apply_change(self, before: IdentityStore, after: IdentityStore) -> IdentityStoreIndex:
        """Return an index of the identity store ``after``. The current index must have been built from ``before``."""
        index = self.apply_change_incrementally(before, after)
        # Duplicate names, which only a faulty host can write, need a full rebuild: an incremental update of one entry
        # could remove the other from the index.
        if _has_duplicates(self) or _has_duplicates(index):
            return IdentityStoreIndex().apply_change_incrementally(_EMPTY_STORE, after)
        return index

    def apply_change_incrementally(self, before: IdentityStore, after: IdentityStore) -> IdentityStoreIndex:
        """Return a copy of this index in which the changed identities and policies are replaced.

        This method assumes that names are unique. Use ``apply_change`` if the store may contain duplicate names.
        """
        changed = diff_tuples(before.identities, after.identities)
        policies = diff_tuples(before.policies, after.policies)
        identities = changed.apply_to_tuple(self.stored.identities, _remove_secrets)
        public = TupleDiff(
            changed.start, changed.removed, identities[changed.start : changed.start + len(changed.added)]
        )
        valid_ids = public.apply_to_dict(self.valid_ids, _list_unique_id_and_active_key_ids)
        return IdentityStoreIndex(
            stored=replace(after, identities=identities),
            identities=public.apply_to_dict(self.identities, lambda identity: [(identity.arn, identity)]),
            identities_by_name=public.apply_to_dict(
                self.identities_by_name, lambda identity: [(identity.name, identity)]
            ),
            root_users=public.apply_to_dict(
                self.root_users, lambda identity: [(identity.account, identity)] if identity.kind == "root" else []
            ),
            policy_texts=policies.apply_to_dict(self.policy_texts, lambda policy: [(policy.arn, policy.text)]),
            name_counts=public.apply_to_totals(
                self.name_counts, lambda identity: ((identity.account, identity.kind, identity.name[2].lower()), 1)
            ),
            kind_counts=public.apply_to_totals(self.kind_counts, lambda identity: (identity.name[:2], 1)),
            account_bytes=self.compute_account_bytes(before, after),
            names=self.names.apply_change(public),
            revocation_checker=RevocationChecker(valid_ids, after.ended, [issuer.name for issuer in after.issuers]),
            valid_ids=valid_ids,
        )

    def compute_account_bytes(self, before: IdentityStore, after: IdentityStore) -> dict[AccountId, int]:
        """Return how many bytes each account takes up in the new version of the identity store (``after``).

        This index must have been built from the old version (``before``).
        """
        sizes = diff_tuples(before.identities, after.identities).apply_to_totals(
            self.account_bytes, _get_account_and_encoded_size
        )
        return diff_tuples(before.policies, after.policies).apply_to_totals(sizes, _get_account_and_encoded_size)


def _has_duplicates(index: IdentityStoreIndex) -> bool:
    stored = index.stored
    return len(index.identities_by_name) < len(stored.identities) or len(index.policy_texts) < len(stored.policies)


def _get_account_and_encoded_size(entry: Identity | ManagedPolicy) -> tuple[AccountId, int]:
    return entry.account, len(msgspec.msgpack.encode(entry))


def _list_unique_id_and_active_key_ids(identity: Identity) -> list[tuple[str, None]]:
    return [(identity.unique_id, None), *[(key.id, None) for key in identity.keys if key.active]]


def _remove_secrets(identity: Identity) -> Identity:
    return replace(identity, keys=tuple([replace(key, secret=b"") for key in identity.keys]))
