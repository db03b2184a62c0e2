"""When each access key was valid, as far as the identity store remembers, and whether it could create others."""

import json
from collections import defaultdict
from fnmatch import fnmatchcase
from typing import Any, Final

from keystead.core.exposure import NEVER, AccessKey
from keystead.core.identities.managed_policies import resolve_all_managed_policies
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore

_USER_ID_PREFIX: Final = "AIDA"


def list_access_keys(store: IdentityStore) -> list[AccessKey]:
    """Return the present access keys, and the deleted ones. A removed user stands for all that it had."""
    changes: dict[tuple[str, str], list[int]] = defaultdict(list)
    for version in store.history.versions if store.history else ():
        for owner_id, field, item in version.changed:
            if field == "keys" or (not field and owner_id.startswith(_USER_ID_PREFIX)):
                changes[owner_id, item].append(version.time)
    administrators = _find_administrators(store)
    keys = []
    for identity in store.identities:
        changes.pop((identity.unique_id, ""), None)
        for key in identity.keys:
            last_change = max(changes.pop((identity.unique_id, key.id), ()), default=0)
            revoked = NEVER if key.active else last_change
            is_administrator = identity.unique_id in administrators
            keys.append(AccessKey(key.id, identity.arn, key.created, revoked, is_administrator, not key.public))
    present_owners = {identity.unique_id for identity in store.identities}
    for (owner_id, key_id), times in changes.items():
        if key_id and len(times) == 1 and owner_id not in present_owners:
            continue  # it ended with its user
        created = times[0] if len(times) > 1 else 0
        is_administrator = owner_id in administrators or owner_id not in present_owners
        keys.append(AccessKey(key_id, owner_id, created, times[-1], is_administrator, is_deleted=True))
    return keys


def _find_administrators(store: IdentityStore) -> set[str]:
    """Return the IDs of those who may be allowed to call AWS IAM, or to assume a role that is. Denials are ignored."""
    trusted = {name for identity in store.identities for name in identity.trust.split('"')}
    return {
        identity.unique_id
        for identity in resolve_all_managed_policies(store.identities, store.policies)
        if identity.kind == "root" or identity.unique_id in trusted or _allows_identity_actions(identity)
    }


def _allows_identity_actions(identity: Identity) -> bool:
    for policy in identity.policies:
        for statement in _to_list(json.loads(policy)["Statement"]):
            services = [action.partition(":")[0].lower() for action in _to_list(statement.get("Action", "*"))]
            is_relevant = any(fnmatchcase(name, service) for name in ("iam", "sts") for service in services)
            if statement["Effect"] == "Allow" and is_relevant:
                return True
    return False


def _to_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value]
