"""The format of the identity store that versions 0.1 and 0.2 created (``spec/identity-store.md``, section 2).

Its writer is needed for as long as only ``keystead principal replace-keys`` converts such a store.
"""

from typing import Final

import msgspec
from msgspec.structs import astuple, replace

from keystead.core.identities.principals import AccessKey, Identity
from keystead.core.identities.store import IdentityStore
from keystead.errors import NeedsHigherLevel

_LEGACY_FIELD_COUNT: Final = 7
"""Number of fields that an identity has in the legacy format."""
_DEFAULTS_OF_NEWER_IDENTITY_FIELDS: Final = astuple(Identity("", ""))[_LEGACY_FIELD_COUNT:]


def encode_legacy_store(stored: IdentityStore) -> bytes:
    """Encode the identity store in the format of Keystead 0.1 and 0.2.

    That format has no creation times. They do not affect permissions, so they are omitted. Raises NeedsHigherLevel if
    the store uses any other feature that the format lacks.
    """
    if stored.policies or stored.ended or stored.issuers or not all(map(_is_legacy_compatible, stored.identities)):
        raise NeedsHigherLevel(
            "The identity store still has the format of Keystead 0.2, which cannot hold the requested change. "
            "Run `keystead principal replace-keys` first."
        )
    return msgspec.msgpack.encode([_get_legacy_fields(identity) for identity in stored.identities])


def _is_legacy_compatible(identity: Identity) -> bool:
    newer_fields = astuple(replace(identity, created=0))[_LEGACY_FIELD_COUNT:]
    has_plain_keys = all(key.active and not key.public for key in identity.keys)
    return (
        newer_fields == _DEFAULTS_OF_NEWER_IDENTITY_FIELDS
        and has_plain_keys
        and not identity.has_managed_permissions_boundary
    )


def _get_legacy_fields(identity: Identity) -> tuple[object, ...]:
    keys = tuple([AccessKey(key.id, key.secret) for key in identity.keys])
    return (*astuple(replace(identity, keys=()))[: _LEGACY_FIELD_COUNT - 2], keys, identity.default_key)
