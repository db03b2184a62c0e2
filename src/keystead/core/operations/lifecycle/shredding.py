"""Shredding: Keystead.ShredKey, PutShreddingRule, DeleteShreddingRule and DescribeShredding (``spec/shredding.md``)."""

from typing import Any

from msgspec.structs import replace

from keystead.core.domain.state import DomainKeyEntry, DomainKeyStatus, DroppedDomainKey, Holder
from keystead.core.keys.description import describe_key_metadata, to_api_timestamp
from keystead.core.keys.metadata import (
    DAY_MS,
    MIN_SHREDDING_NOTICE_MS,
    KeyMetadata,
    KeyVersion,
    ShreddingRule,
    Tombstone,
    get_destruction_date,
)
from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.schedule import HoldTerms, build_schedule
from keystead.core.keys.scheduled_deletion import (
    build_alias_removals,
    build_metadata_update_for_shredding,
    build_removal_of_aliases_and_grants,
)
from keystead.core.keys.shredding import ShreddingProgress, compute_shredding_progress, require_not_suspended
from keystead.core.keys.states import is_held
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.preconditions import build_validation_error
from keystead.core.protocols.aws_json import extension
from keystead.errors import ServiceError


def shred_key(
    context: OperationContext, _request: extension.ShredKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Permanently destroy (shred) a key, whatever its state. Unlike ScheduleKeyDeletion, this has no waiting period.

    Shredding cannot be undone. It cannot complete until the domain keys that encrypted the key have been destroyed. A
    repeated request therefore leaves the record unchanged: rewriting it under the current domain key would add that key
    to those that must be destroyed. The record of a deleted key is rewritten once, so that no quorum can undelete it.
    """
    (key,) = keys
    _require_no_replicas(key.metadata)
    marked = key.metadata.shredded or context.now
    response = extension.ShredKeyResponse(
        key_id=key.metadata.arn, shredding_status="SHRED_PENDING", marked_date=to_api_timestamp(marked)
    )
    if key.metadata.shredded and not _is_only_deleted(key.metadata):
        return OperationResult(response)
    return OperationResult(response, build_change_to_shred_key(context, key, marked))


def _is_only_deleted(metadata: KeyMetadata) -> bool:
    return metadata.tombstone is not None and metadata.tombstone.cause == "deletion"


def build_change_to_shred_key(context: OperationContext, key: VerifiedKeyRecord, marked: int) -> KeyTransaction:
    """Return the change that shreds a key. It deletes aliases and grants; the metadata stays as a tombstone."""
    change = build_key_change(
        context,
        key,
        attachments=build_removal_of_aliases_and_grants(key.metadata),
        **build_metadata_update_for_shredding(Tombstone("request"), marked),
    )
    return KeyTransaction((change,), build_alias_removals(key))


def put_shredding_rule(
    context: OperationContext, request: extension.PutShreddingRuleRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Set a rule that shreds the key at a given age or after a time without use, replacing any earlier rule.

    Raises ValidationException if the rule has no condition, or is new and would shred the key within a week.
    """
    (key,) = keys
    _require_no_replicas(key.metadata)
    rule = ShreddingRule(age=request.age_in_days or 0, unused=request.unused_in_days or 0, since=context.now)
    if rule.unused:
        require_not_suspended(key.metadata)
    if not (rule.age or rule.unused):
        raise build_validation_error("Specify AgeInDays, UnusedInDays or both")
    repeated = 0
    if rule.age and key.metadata.created + rule.age * DAY_MS < context.now + MIN_SHREDDING_NOTICE_MS:
        current = key.metadata.rule
        if current is None or (current.age, current.unused) != (rule.age, rule.unused):
            raise build_validation_error("AgeInDays is too low: the key would be shredded in less than 7 days")
        rule, repeated = current, context.now  # this rule has had its notice
    due = get_destruction_date(replace(key.metadata, rule=rule, deletion=0))
    response = extension.PutShreddingRuleResponse(key_id=key.metadata.arn, due_date=to_api_timestamp(due))
    change = build_key_change(context, key, rule=rule, rule_repeated=repeated)
    return OperationResult(response, KeyTransaction((change,)))


def delete_shredding_rule(
    context: OperationContext, _request: extension.DeleteShreddingRuleRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete the rule that would destroy (shred) the key automatically.

    The key's metadata is updated even if there is no such rule, to store the request's ID and so prevent a later
    replay.
    """
    (key,) = keys
    return OperationResult(
        extension.DeleteShreddingRuleResponse(key_id=key.metadata.arn),
        KeyTransaction((build_key_change(context, key, rule=None),)),
    )


def describe_shredding(
    context: OperationContext, _request: extension.DescribeShreddingRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Report how far the permanent destruction (shredding) of a key has progressed.

    The response lists the domain keys that protect the key's material, and the security modules that have had access to
    those domain keys.
    """
    (key,) = keys
    metadata = key.metadata
    progress = compute_shredding_progress(metadata, key.get_domain_keys_by_version(), context.domain)
    return OperationResult(
        extension.DescribeShreddingResponse(
            key_id=metadata.arn,
            shredding_status=progress.status,
            marked_date=to_api_timestamp(metadata.shredded) if metadata.shredded else None,
            domain_version=context.domain.version,
            materials=[
                _describe_shredding_of_key_version(version, progress.token_domain_keys[version.number])
                for version in metadata.all_versions
            ],
            awaited_domain_keys=_list_domain_keys_still_to_drop(progress),
            awaited_region=progress.awaited_region,
            given_up_region=progress.given_up_region,
            holders=[describe_sealing_key_for_response(holder) for holder in progress.holders],
            held_key=describe_key_metadata(metadata, context.now) if is_held(metadata, context.now) else None,
            is_final=not _is_only_deleted(metadata) if metadata.shredded else None,
            **_describe_scheduled_shredding(metadata, context.hold_terms),
        )
    )


def _require_no_replicas(metadata: KeyMetadata) -> None:
    """Raise KMSInvalidStateException if a primary key has replicas. The replicas must be shredded first."""
    if metadata.replicas:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} has replica keys. Shred the replicas first.")


def _describe_scheduled_shredding(metadata: KeyMetadata, terms: HoldTerms) -> dict[str, Any]:
    """Return the response members for the key's shredding rule and its dates."""
    due = get_destruction_date(metadata)
    members: dict[str, Any] = {"due_date": to_api_timestamp(due)} if due else {}
    marking_date = build_schedule(metadata).compute_marking_date(terms)
    if marking_date > due:
        members["held_until_date"] = to_api_timestamp(marking_date)
    if metadata.rule is not None:
        members["rule"] = extension.ShreddingRuleInForce(
            age_in_days=metadata.rule.age or None,
            unused_in_days=metadata.rule.unused or None,
            put_date=to_api_timestamp(max(metadata.rule.since, metadata.rule_repeated)),
        )
    return members


def _list_domain_keys_still_to_drop(progress: ShreddingProgress) -> list[str]:
    domain_key_ids = {
        entry.id
        for keys in progress.domain_keys_to_drop.values()
        for entry in keys
        if isinstance(entry, DomainKeyEntry)
    }
    return sorted(key.hex() for key in domain_key_ids)


def _describe_shredding_of_key_version(
    version: KeyVersion, domain_key: DomainKeyEntry | DroppedDomainKey
) -> extension.MaterialShredding:
    dropped = domain_key.dropped_version if isinstance(domain_key, DroppedDomainKey) else None
    return extension.MaterialShredding(
        key_material_id=version.material_id.hex(),
        domain_key_id=domain_key.id.hex(),
        domain_key_status=_get_domain_key_status(domain_key),
        dropped_in_version=dropped,
    )


def _get_domain_key_status(domain_key: DomainKeyEntry | DroppedDomainKey) -> extension.DomainKeyStatus:
    if isinstance(domain_key, DroppedDomainKey):
        return "DROPPED"
    return "RETIRED" if domain_key.status is DomainKeyStatus.RETIRED else "ACTIVE"


def describe_sealing_key_for_response(holder: Holder) -> extension.HolderOfDomainKey:
    """Describe a sealing key, the key pair with which a security module receives domain keys, for an API response."""
    return extension.HolderOfDomainKey(
        module_id=holder.module.hex(),
        sealing_key=holder.sealing.hex(),
        root_slot=holder.slot.name,
        fate=holder.fate.name,
    )
