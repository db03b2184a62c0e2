"""IAM operations on the inline policies of users and roles, and on attaching managed policies to them."""

from typing import Any, Final
from urllib.parse import quote

from msgspec import json
from msgspec.structs import replace

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.paging import page
from keystead.core.identities.operations.subjects import (
    IdentityKind,
    name_in,
    of_both,
    own_policy,
    path_in,
    subject,
    with_identity,
)
from keystead.core.identities.register import Identity
from keystead.core.objects.policy_mistakes import find_impossible_arns
from keystead.core.policy.document import PolicyKind, parse
from keystead.core.policy.malformed import malformed
from keystead.errors import ServiceError

_COMPACT: Final = -1
_MOST: Final = 10
"""The limit for each user or role, as in AWS IAM."""


def checked_policy(text: str) -> str:
    """Validate a policy and return it as compact JSON; raises ServiceError MalformedPolicyDocument, LimitExceeded."""
    document = parse(text, PolicyKind.IDENTITY)
    if next(find_impossible_arns(document), None) is not None:  # a Deny on it would deny nothing
        raise malformed(
            "A bucket or object ARN must have no region and no account, and an IAM ARN must have no region."
        )
    sids = [statement.sid for statement in document.statements if statement.sid]
    if len(set(sids)) < len(sids):
        raise malformed("Statement IDs (SID) in a single policy must be unique.")
    return json.format(text, indent=_COMPACT)


def _with_inline(asked: Asked, identity: Identity, policies: dict[str, str]) -> Done:
    changed = replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))
    return Done(stored=with_identity(asked.stored, identity, changed))


def _put_policy(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401, one for each kind
    found = subject(kind, action, asked, request)
    text = checked_policy(request.policy_document)
    return _with_inline(asked, found, {**found.inline, request.policy_name: text})


def _get_policy(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    found = subject(kind, action, asked, request)
    text = _named(kind, found, request.policy_name)
    return Done(
        content={
            f"{kind.noun}Name": found.name[2],
            "PolicyName": request.policy_name,
            "PolicyDocument": quote(text, safe=""),
        }
    )


def _delete_policy(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    found = subject(kind, action, asked, request)
    _named(kind, found, request.policy_name)
    left = {name: text for name, text in found.inline.items() if name != request.policy_name}
    return _with_inline(asked, found, left)


def _named(kind: IdentityKind, identity: Identity, name: str) -> str:
    text = identity.inline.get(name)
    if text is None:
        raise ServiceError("NoSuchEntity", f"The {kind.word} policy with name {name} cannot be found.")
    return text


def _list_policies(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    names, following = page(request, subject(kind, action, asked, request).inline, str)
    return Done(content={"PolicyNames": names, **following})


def _attach(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    arn = request.policy_arn
    found = subject(kind, action, asked, request, {"iam:policyarn": arn})
    if own_policy(asked, arn) is None:
        raise ServiceError("NoSuchEntity", f"Policy {arn} does not exist or is not attachable.")
    if arn in found.managed:
        return Done()
    if len(found.managed) >= _MOST:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for PoliciesPer{kind.noun}: {_MOST}")
    changed = replace(found, managed=(*found.managed, arn))
    return Done(stored=with_identity(asked.stored, found, changed))


def _detach(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    arn = request.policy_arn
    found = subject(kind, action, asked, request, {"iam:policyarn": arn})
    if arn not in found.managed:
        raise ServiceError("NoSuchEntity", f"Policy {arn} was not found.")
    left = tuple([one for one in found.managed if one != arn])
    return Done(stored=with_identity(asked.stored, found, replace(found, managed=left)))


def _list_attached(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    found = subject(kind, action, asked, request)
    below = [arn for arn in found.managed if path_in(arn).startswith(request.path_prefix or "/")]
    arns, following = page(request, below, name_in)
    shown = [{"PolicyName": name_in(arn), "PolicyArn": arn} for arn in arns]
    return Done(content={"AttachedPolicies": shown, **following})


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    *of_both("Put", "Policy", _put_policy, changes=True),
    *of_both("Get", "Policy", _get_policy),
    *of_both("Delete", "Policy", _delete_policy, changes=True),
    *of_both("List", "Policies", _list_policies),
    *of_both("Attach", "Policy", _attach, changes=True),
    *of_both("Detach", "Policy", _detach, changes=True),
    *of_both("ListAttached", "Policies", _list_attached),
)
