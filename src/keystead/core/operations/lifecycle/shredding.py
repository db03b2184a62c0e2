"""Shredding: Keystead.ShredKey, PutShreddingRule, DeleteShreddingRule and DescribeShredding (``spec/shredding.md``)."""

from typing import Any

from msgspec.structs import replace

from keystead.core.domain.state import DomainKeyEntry, DroppedKey, Holder, Standing
from keystead.core.keys.description import seconds
from keystead.core.keys.ending import emptied_attachments, marking_fields, released_aliases
from keystead.core.keys.metadata import DAY, SHORTEST_NOTICE, KeyMetadata, KeyVersion, ShreddingRule, end_date
from keystead.core.keys.record import Change, OpenedKey
from keystead.core.keys.shredding import Shredding, require_not_suspended, shredding_progress
from keystead.core.operations.context import OperationContext, OperationResult, key_change
from keystead.core.operations.preconditions import invalid
from keystead.core.protocols.aws_json import extension
from keystead.errors import ServiceError


def shred_key(
    context: OperationContext, _request: extension.ShredKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Shred a key, whatever its state. This cannot be undone.

    Repeated requests write nothing: a new metadata record would be encrypted under the current domain key, and delay
    the end of the shredding until that key is dropped.
    """
    (key,) = keys
    _require_no_replicas(key.metadata)
    marked = key.metadata.shredded or context.now
    answer = extension.ShredKeyResponse(
        key_id=key.metadata.arn, shredding_status="SHRED_PENDING", marked_date=seconds(marked)
    )
    return OperationResult(answer, None if key.metadata.shredded else shred(context, key, marked))


def shred(context: OperationContext, key: OpenedKey, marked: int) -> Change:
    """Return the change that shreds a key. It deletes aliases and grants; the metadata stays as a tombstone."""
    change = key_change(context, key, attachments=emptied_attachments(key.metadata), **marking_fields(marked))
    return Change((change,), released_aliases(key))


def put_shredding_rule(
    context: OperationContext, request: extension.PutShreddingRuleRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Set a rule that shreds the key at a given age or after a time without use, replacing any earlier rule.

    Raises ValidationException if the rule has no condition, or would shred the key within a week.
    """
    (key,) = keys
    _require_no_replicas(key.metadata)
    rule = ShreddingRule(age=request.age_in_days or 0, unused=request.unused_in_days or 0, since=context.now)
    if rule.unused:
        require_not_suspended(key.metadata)
    if not (rule.age or rule.unused):
        raise invalid("Specify AgeInDays, UnusedInDays or both")
    if rule.age and key.metadata.created + rule.age * DAY < context.now + SHORTEST_NOTICE:
        raise invalid("The rule would shred the key in less than 7 days")
    due = end_date(replace(key.metadata, rule=rule, deletion=0))
    answer = extension.PutShreddingRuleResponse(key_id=key.metadata.arn, due_date=seconds(due))
    return OperationResult(answer, Change((key_change(context, key, rule=rule),)))


def delete_shredding_rule(
    context: OperationContext, _request: extension.DeleteShreddingRuleRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Delete the rule. The key is written even if it had no rule, to record the proof against replay."""
    (key,) = keys
    return OperationResult(
        extension.DeleteShreddingRuleResponse(key_id=key.metadata.arn), Change((key_change(context, key, rule=None),))
    )


def describe_shredding(
    context: OperationContext, _request: extension.DescribeShreddingRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Report which domain keys encrypt the key's material, who holds those, and whether shredding is complete."""
    (key,) = keys
    metadata = key.metadata
    found = shredding_progress(metadata, key.resting(), context.domain)
    return OperationResult(
        extension.DescribeShreddingResponse(
            key_id=metadata.arn,
            shredding_status=found.status,
            marked_date=seconds(metadata.shredded) if metadata.shredded else None,
            domain_version=context.domain.version,
            materials=[_material(version, found.resting[version.number]) for version in metadata.materials],
            awaited_domain_keys=_awaited(found),
            awaited_region=found.awaited,
            given_up_region=found.given_up,
            holders=[holder_entry(holder) for holder in found.holders],
            **_automatic_end(metadata),
        )
    )


def _require_no_replicas(metadata: KeyMetadata) -> None:
    """Raise KMSInvalidStateException for a primary key that has replicas, which must be shredded first."""
    if metadata.replicas:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} has replica keys.")


def _automatic_end(metadata: KeyMetadata) -> dict[str, Any]:
    """Return the response members for the key's shredding rule and due date."""
    members: dict[str, Any] = {"due_date": seconds(end_date(metadata))} if end_date(metadata) else {}
    if metadata.rule is not None:
        members["rule"] = extension.ShreddingRuleInForce(
            age_in_days=metadata.rule.age or None,
            unused_in_days=metadata.rule.unused or None,
            put_date=seconds(metadata.rule.since),
        )
    return members


def _awaited(found: Shredding) -> list[str]:
    every = {entry.id for keys in found.reaches.values() for entry in keys if isinstance(entry, DomainKeyEntry)}
    return sorted(key.hex() for key in every)


def _material(version: KeyVersion, resting: DomainKeyEntry | DroppedKey) -> extension.MaterialShredding:
    dropped = resting.dropped if isinstance(resting, DroppedKey) else None
    return extension.MaterialShredding(
        key_material_id=version.material_id.hex(),
        domain_key_id=resting.id.hex(),
        domain_key_status=_domain_key_status(resting),
        dropped_in_version=dropped,
    )


def _domain_key_status(resting: DomainKeyEntry | DroppedKey) -> extension.DomainKeyStatus:
    if isinstance(resting, DroppedKey):
        return "DROPPED"
    return "RETIRED" if resting.standing is Standing.RETIRED else "ACTIVE"


def holder_entry(recorded: Holder) -> extension.HolderOfDomainKey:
    """Return the response element for a holder of a domain key."""
    return extension.HolderOfDomainKey(
        module_id=recorded.module.hex(),
        sealing_key=recorded.sealing.hex(),
        root_slot=recorded.slot.name,
        fate=recorded.fate.name,
    )
