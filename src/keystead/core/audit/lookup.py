"""Finds events by the attributes of CloudTrail's LookupEvents."""

from collections.abc import Iterator

from keystead.core.audit.accounts import list_key_arns_visible_to_caller, select_records
from keystead.core.audit.blocks import INITIAL_CHAIN_DIGEST, AuditRecordsForAccount, HashChainHead
from keystead.core.audit.events import KEY_RESOURCE_TYPE, KMS_EVENT_SOURCE, is_read_only
from keystead.core.audit.reading import AuditEntry, iter_entries
from keystead.core.protocols.event_lookup import ACCESS_KEY_ATTRIBUTE, HAS_ERROR_ATTRIBUTE, EventQuery
from keystead.core.protocols.proof import ACCESS_KEY_CONTEXT_KEY
from keystead.core.request_ids import derive_event_id
from keystead.identifiers import ModuleId


def parse_user_name(arn: str) -> str:
    """Return the name of a user or session, or ``root``, from its ARN."""
    return arn.rpartition(":")[2].rpartition("/")[2]


def list_lookup_attributes(entry: AuditEntry) -> set[tuple[str, str]]:
    """Return the (attribute, value) pairs by which LookupEvents finds an event.

    A session is found both by its own name and by the name of its role.
    """
    claims = entry.standing
    read_only = is_read_only(claims)
    found = {
        ("EventId", derive_event_id(entry.use.id)),
        ("EventName", claims.action),
        ("EventSource", KMS_EVENT_SOURCE),
        ("Username", parse_user_name(claims.principal)),  # empty for a caller from another account
    }
    if ACCESS_KEY_CONTEXT_KEY in claims.context:
        found.add((ACCESS_KEY_ATTRIBUTE, claims.context[ACCESS_KEY_CONTEXT_KEY]))
    if entry.use.code:
        found.add((HAS_ERROR_ATTRIBUTE, "true"))
    if isinstance(read_only, bool):
        found.add(("ReadOnly", "true" if read_only else "false"))
    if claims.attached is not None and claims.attached.role:
        found.add(("Username", parse_user_name(claims.attached.role)))
    for arn in list_key_arns_visible_to_caller(entry.use, entry.keys, claims.account):
        found |= {("ResourceType", KEY_RESOURCE_TYPE), ("ResourceName", arn), ("ResourceName", arn.rpartition("/")[2])}
    return found


def filter_by_attribute(
    module: ModuleId, uses: AuditRecordsForAccount, query: EventQuery
) -> Iterator[AuditRecordsForAccount]:
    """Yield the audit records that match the query's attribute; raises FormatError.

    Each match is wrapped in its own AuditRecordsForAccount, which includes only that record's caller and keys.
    """
    for entry in iter_entries(module, uses):
        if (query.attribute, query.value) in list_lookup_attributes(entry):
            own = select_records(uses, (entry.use,))
            before = HashChainHead(entry.account_number - 1, INITIAL_CHAIN_DIGEST)
            yield AuditRecordsForAccount(uses.time, uses.account, before, own.standings, own.keys, own.uses)
