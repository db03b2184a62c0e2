"""Removes the damaged parts of a key's record (``spec/damaged-keys.md``).

The caller is not trusted. The module removes a part only if a quorum named it and it fails to decrypt here (M28).
"""

from collections.abc import Container, Iterable

import msgspec

from keystead.core.audit.blocks import DISCARD_DAMAGE_ACTION
from keystead.core.audit.unstored_changes import UNCONFIRMED_CODE
from keystead.core.domain.change_request import DiscardDamagedKeys
from keystead.core.domain.succession import verify_approved_change
from keystead.core.keys.imported import remove_material
from keystead.core.keys.next_state import build_material_digest_fields, build_next_state
from keystead.core.keys.record import KeyRecord, KeyTokenChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.protocols.module_session.messages import (
    DamagedKeyPartsResponse,
    DiscardDamage,
    FindDamage,
    RepairedKeyRecordResponse,
)
from keystead.errors import RecordError, RetiredKey, StateMismatch
from keystead.primitives.digest import sha256
from keystead.services.security_module.approved_changes import record_approved_change
from keystead.services.security_module.module import SecurityModule


class _DamageReport(msgspec.Struct, frozen=True):
    """The intact and the damaged versions of a key whose metadata record decrypts."""

    key: VerifiedKeyRecord
    """The key, with only those key tokens (encrypted versions) whose digests are in its metadata record."""
    damaged: tuple[int, ...]
    """Versions whose key token is missing, does not decrypt, or does not match the metadata record."""
    rewrapped: tuple[KeyTokenChange, ...]
    """The intact key tokens, re-encrypted under the newest domain key.

    Empty for a shredded key: its material must stay under the old domain key, to be destroyed with it.
    """


def find_damage_in_key_record(module: SecurityModule, request: FindDamage) -> DamagedKeyPartsResponse:
    """Report which parts of a key's record cannot be decrypted.

    Raises RetiredKey if decryption fails only because the record's domain key is retired.
    """
    examined = _examine_record(module, request.record)
    return (
        DamagedKeyPartsResponse(None)
        if examined is None
        else DamagedKeyPartsResponse(examined.key.metadata.arn, examined.damaged)
    )


def discard_damage_in_key_record(module: SecurityModule, request: DiscardDamage, now: int) -> RepairedKeyRecordResponse:
    """Return the change that removes the damaged parts of a key's record.

    Raises StateMismatch unless the quorum's request lists this key and all of its damaged parts. Raises RecordError if
    the record is outdated or belongs to another key. Errors from ``verify_approved_change`` and
    ``find_damage_in_key_record`` propagate.
    """
    current = module.membership.installed_domain
    # Stops the coordinator (T5) or a minority of operators (T7) from destroying key material on their own.
    change = verify_approved_change(current.state, current.hash, request.approved, now, DiscardDamagedKeys)
    named = next((damaged for damaged in change.keys if damaged.key == request.key), None)
    if named is None:
        raise StateMismatch("the approved request to discard damaged keys does not list this key")
    examined = _examine_record(module, request.record)
    if examined is None:
        if not named.is_lost:
            raise StateMismatch(
                "the key's metadata is damaged, but the operators approved discarding only some key versions: "
                "create a new request to discard the whole key"
            )
        _record_discard(module, request, now)
        return RepairedKeyRecordResponse(None, is_lost=True)
    key, damaged = examined.key, examined.damaged
    # Stops the caller from applying the approval for one key to the record of another.
    if key.metadata.arn != named.key:
        raise RecordError(
            "the supplied key record does not belong to the key that the operators approved for discarding"
        )
    # Stops the caller from getting an old record resealed as the newest state of the key (L3).
    module.executor.reject_outdated_key_record(key.metadata, now)
    # Stops the caller from corrupting more versions after the quorum has signed, to get them discarded too.
    if not set(damaged) <= set(named.versions):
        raise StateMismatch("the approved request does not list all damaged versions of the key: make a new request")
    if not damaged:
        return RepairedKeyRecordResponse(None)
    remaining = msgspec.structs.replace(
        key.metadata, **remove_material(key.metadata, damaged, module.vault.newest_domain_key)
    )
    fields = build_material_digest_fields(remaining, examined.rewrapped)
    _record_discard(module, request, now)
    module.event_log.log(
        "damage discarded", key=key.metadata.key_id, account=key.metadata.account, versions=" ".join(map(str, damaged))
    )
    return RepairedKeyRecordResponse(
        KeyTransaction((build_next_state(module.vault, key, tokens=examined.rewrapped, removed=damaged, **fields),))
    )


def _record_discard(module: SecurityModule, request: DiscardDamage, now: int) -> None:
    # The coordinator does not report whether it has stored this change.
    record_approved_change(module, DISCARD_DAMAGE_ACTION, request.key, request.approved, now, UNCONFIRMED_CODE)


def _examine_record(module: SecurityModule, record: KeyRecord) -> _DamageReport | None:
    """Find the intact and damaged versions of a key; return None if the key's metadata cannot be decrypted."""
    try:
        key = module.vault.open_record(KeyRecord(record.head, {}, {}))
    except RecordError as error:
        _raise_if_domain_key_is_retired(error)
        return None
    named_tokens = {version.number: version.token for version in key.metadata.all_versions if version.has_material}
    intact = {number: token for number, token in record.tokens.items() if named_tokens.get(number) == sha256(token)}
    key = msgspec.structs.replace(key, tokens=intact)
    if key.metadata.shredded:
        return _DamageReport(key, _exclude_versions(named_tokens.keys() | record.tokens.keys(), intact), ())
    rewrapped = tuple(
        [change for number in intact if (change := _try_to_rewrap_key_version(module, key, number)) is not None]
    )
    intact_versions = {change.version for change in rewrapped}
    return _DamageReport(key, _exclude_versions(named_tokens.keys() | record.tokens.keys(), intact_versions), rewrapped)


def _exclude_versions(versions: Iterable[int], intact_versions: Container[int]) -> tuple[int, ...]:
    return tuple(sorted(version for version in versions if version not in intact_versions))


def _try_to_rewrap_key_version(module: SecurityModule, key: VerifiedKeyRecord, version: int) -> KeyTokenChange | None:
    try:
        return module.vault.rewrap_token(key, version)
    except RecordError as error:
        _raise_if_domain_key_is_retired(error)
        return None


def _raise_if_domain_key_is_retired(error: RecordError) -> None:
    """Raise RetiredKey if the record is intact but its domain key is retired.

    Retirement of a domain key can be undone, so such a record does not count as damaged.
    """
    if isinstance(error.__cause__, RetiredKey):
        raise error.__cause__ from None
