"""CheckPermissions: reports whether the caller may perform given actions on a key, and why not.

The actions are not performed, so condition keys that come from request parameters count as absent. Callers can check
only their own permissions, because the module receives the identity policies of the authenticated caller only.
"""

from typing import Final

from keystead.core.keys.attachments import decode_aliases
from keystead.core.keys.record import ALIASES_ATTACHMENT, VerifiedKeyRecord
from keystead.core.operations.context import ActionOnResource, OperationContext, OperationResult
from keystead.core.policy.decision import SHRED_ACTION, AccessDenied
from keystead.core.policy.request import ANY_KEY_WILDCARD
from keystead.core.protocols.aws_json import extension
from keystead.identifiers import key_arn

_DESTROYING_ACTIONS: Final = frozenset({SHRED_ACTION, "keystead:SuspendKey", "kms:ScheduleKeyDeletion"})


def check_permissions(
    context: OperationContext, request: extension.CheckPermissionsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the decision on each action, in the order of the request."""
    key = keys[0] if keys else None
    # The default key policy leaves the decision to identity policies, as for a key that does not exist yet.
    arn = key_arn(context.region, context.account, ANY_KEY_WILDCARD) if key is None else key.metadata.arn
    decisions = [_check_action(context, ActionOnResource(action, arn, key)) for action in request.actions]
    allowed = {decision.action for decision in decisions if decision.is_allowed}
    aliases: list[str] | None = None
    # Whoever may destroy a key must be able to see what it is, without ListAliases for the whole account.
    if key is not None and not allowed.isdisjoint(_DESTROYING_ACTIONS):
        stored = key.get_attachment(ALIASES_ATTACHMENT) if key.metadata.aliases else b""
        aliases = [alias.name for alias in decode_aliases(stored)]
    return OperationResult(extension.CheckPermissionsResponse(key_id=arn, permissions=decisions, aliases=aliases))


def _check_action(context: OperationContext, access: ActionOnResource) -> extension.PermissionDecision:
    action = access.action
    try:
        context.authorizer.authorize(context, access)
    except AccessDenied as denied:
        return extension.PermissionDecision(action=action, is_allowed=False, reason=denied.message)
    return extension.PermissionDecision(action=action, is_allowed=True)
