"""Finds events by the attributes of CloudTrail's LookupEvents."""

from collections.abc import Iterator

from keystead.core.audit.accounts import keys_told, with_uses
from keystead.core.audit.blocks import FIRST_DIGEST, AccountEnd, AccountUses
from keystead.core.audit.events import KEY, SOURCE
from keystead.core.audit.reading import AuditEntry, entries_in
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.event_lookup import EventQuery
from keystead.core.request_ids import event_id
from keystead.identifiers import ModuleId


def user_name(arn: str) -> str:
    """Return the name of a user or session, or ``root``, from its ARN."""
    return arn.rpartition(":")[2].rpartition("/")[2]


def attributes(entry: AuditEntry) -> set[tuple[str, str]]:
    """Return the (attribute, value) pairs by which LookupEvents finds an event.

    A session is found both by its own name and by the name of its role.
    """
    standing = entry.standing
    operation = OPERATIONS.get(standing.action)
    found = {
        ("EventId", event_id(entry.use.id)),
        ("EventName", standing.action),
        ("EventSource", SOURCE),
        ("Username", user_name(standing.principal)),  # empty for a caller from another account
    }
    if operation is not None:
        found.add(("ReadOnly", "false" if operation.mutates else "true"))
    if standing.attached is not None and standing.attached.role:
        found.add(("Username", user_name(standing.attached.role)))
    for arn in keys_told(entry.use, entry.keys, standing.account):
        found |= {("ResourceType", KEY), ("ResourceName", arn), ("ResourceName", arn.rpartition("/")[2])}
    return found


def matching(module: ModuleId, uses: AccountUses, query: EventQuery) -> Iterator[AccountUses]:
    """Yield each record that matches the query's attribute on its own, without data of the other records.

    Raises FormatError.
    """
    for entry in entries_in(module, uses):
        if (query.attribute, query.value) in attributes(entry):
            own = with_uses(uses, (entry.use,))
            before = AccountEnd(entry.account_number - 1, FIRST_DIGEST)
            yield AccountUses(uses.time, uses.account, before, own.standings, own.keys, own.uses)
