"""The format of the identity store that versions 0.1 and 0.2 can read (``spec/register.md``, section 2)."""

from typing import Final

import msgspec
from msgspec.structs import astuple, replace

from keystead.core.identities.register import AccessKey, Identity
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.errors import NeedsHigherLevel

_FIELDS: Final = 7
"""Number of fields that an identity has in the legacy format."""
_LATER: Final = astuple(Identity("", ""))[_FIELDS:]


def released_form(stored: StoredRegister) -> bytes:
    """Encode the identities; raises NeedsHigherLevel if the store uses a feature that those versions would ignore.

    Only creation times are dropped silently, because they do not affect permissions.
    """
    if stored.policies or stored.ended or stored.issuers or not all(map(_is_released, stored.identities)):
        raise NeedsHigherLevel(
            "Services of an earlier version would ignore this. Finish the upgrade first: keystead upgrade finish, "
            "then keystead principal replace-keys"
        )
    return msgspec.msgpack.encode([_first_fields(identity) for identity in stored.identities])


def _is_released(identity: Identity) -> bool:
    later = astuple(replace(identity, created=0))[_FIELDS:]
    has_plain_keys = all(key.active and not key.public for key in identity.keys)
    return later == _LATER and has_plain_keys and not identity.has_managed_boundary


def _first_fields(identity: Identity) -> tuple[object, ...]:
    keys = tuple([AccessKey(key.id, key.secret) for key in identity.keys])
    return (*astuple(replace(identity, keys=()))[: _FIELDS - 2], keys, identity.default_key)
