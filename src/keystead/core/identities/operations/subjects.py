"""Shared steps of the IAM operations on users and roles: lookup, authorization, creation and replacement.

Operations reach only identities in the caller's own account. The ``authorize_and_*`` functions evaluate the caller's
policies against the identity's full ARN, its tags and its permissions boundary. So a caller who may manage only the
users below a path, or within a boundary, cannot reach any others.
"""

from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy, resolved, texts_in_force
from keystead.core.identities.operations.operation import Asked, Caller, Done, IdentityOperation
from keystead.core.identities.operations.tagging import of_request, requested_tags, with_tags
from keystead.core.identities.register import POLICIES_SIZE, Identity, Register
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.splice import find_position
from keystead.core.policy.condition_keys import Values, values_by_key
from keystead.core.policy.decision import AccessDenied
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.decoding import IAM
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION, AccountId

_NOTHING: Final[Mapping[str, Values]] = MappingProxyType({})
BOUNDARY: Final = "iam:permissionsboundary"
"""Its value is the ARN of the requested permissions boundary, or else of the identity's current one."""


class IdentityKind(msgspec.Struct, frozen=True):
    """Describes users or roles, so that both can share the implementation of an operation."""

    noun: str
    """The word in operation names: ``User`` or ``Role``."""
    prefix: str
    """The prefix of unique ids."""
    most: int
    """The same limit as in AWS IAM."""

    @property
    def word(self) -> str:
        """The resource type in ARNs: ``user`` or ``role``."""
        return self.noun.lower()

    def name_in(self, request: object) -> str:
        """Return the name of the user or role in a request."""
        return str(getattr(request, f"{self.word}_name"))


USER: Final = IdentityKind("User", "AIDA", 5_000)
ROLE: Final = IdentityKind("Role", "AROA", 1_000)


def operation(name: str, run: Callable[[Asked, Any], Done], *, changes: bool = False) -> IdentityOperation:
    """Return an IAM operation that takes the parameters which the service model defines for this name."""
    shape = getattr(iam_shapes, f"{name}Request")

    def run_for(asked: Asked, request: Any) -> Done:  # noqa: ANN401, one for each operation
        _require_lasting(asked.signer)
        return run(asked, request)

    return IdentityOperation(name=name, service=IAM, parameters=shape, run=run_for, changes=changes)


def _require_lasting(caller: Caller) -> None:
    """Raise ServiceError InvalidClientTokenId for a user's session without MFA, as AWS IAM does.

    Otherwise anyone who stole such a session could use it to create a permanent access key.
    """
    session = caller.session
    if session is not None and not session.second_factor and (caller.attached is None or not caller.attached.role):
        raise ServiceError("InvalidClientTokenId", "The security token included in the request is invalid")


def of_both(
    verb: str, rest: str, run: Callable[[IdentityKind, str, Asked, Any], Done], *, changes: bool = False
) -> tuple[IdentityOperation, IdentityOperation]:
    """Return two operations with one handler. ``Put`` and ``Policy`` give PutUserPolicy and PutRolePolicy."""
    user, role = (
        operation(f"{verb}{kind.noun}{rest}", partial(run, kind, f"iam:{verb}{kind.noun}{rest}"), changes=changes)
        for kind in (USER, ROLE)
    )
    return user, role


def arn_below(account: AccountId, kind: str, path: str, name: str) -> str:
    """Return the ARN of a user, a role or a policy; ``path`` begins and ends with a slash."""
    return f"arn:{PARTITION}:iam::{account}:{kind}{path}{name}"


def path_in(arn: str) -> str:
    """Return the path in an ARN."""
    return arn[arn.index("/") : arn.rindex("/") + 1]


def name_in(arn: str) -> str:
    """Return the name at the end of an ARN."""
    return arn.rpartition("/")[2]


def subject(
    kind: IdentityKind, action: str, asked: Asked, request: object, stated: Mapping[str, Values] = _NOTHING
) -> Identity:
    """Return the user or role that a request names, if the caller may perform the action on it.

    ``condition_values`` has the condition keys from the request's other parameters. Raises ServiceError AccessDenied,
    or NoSuchEntity if the identity is missing and the caller would be allowed to act on that name.
    """
    account, name = asked.signer.account, kind.name_in(request)
    found = _find_in_store(asked, asked.index.identities_by_name.get((account, kind.word, name)))
    arn = arn_below(account, kind.word, "/", name) if found is None else found.arn
    try:
        asked.judge(action, arn, stated if found is None else {**conditions_of(found), **stated})
    except AccessDenied as denied:  # worded as in AWS IAM, because the path would reveal that the identity exists
        raise ServiceError(denied.code, (denied.message or "").replace(arn, f"{kind.word} {name}")) from None
    if found is None:
        raise no_such(kind, name)
    return found


def signer_or_subject(action: str, asked: Asked, request: Any) -> Identity:  # noqa: ANN401, one of several requests
    """Return the user that a request names, by default the caller; raises as ``authorize_and_find_identity``."""
    if request.user_name is not None:
        return subject(USER, action, asked, request)
    caller = asked.signer
    if caller.session is not None:
        raise ServiceError("ValidationError", "Must specify userName when calling with non-User credentials")
    found = _find_in_store(asked, asked.index.identities.get(caller.principal))
    if found is None:
        raise no_such(USER, caller.principal.rpartition("/")[2])
    asked.judge(action, found.arn, conditions_of(found))
    return found


def no_such(kind: IdentityKind, name: str) -> ServiceError:
    """Return the error for a user or role that does not exist."""
    return ServiceError("NoSuchEntity", f"The {kind.word} with name {name} cannot be found.")


def _find_in_store(asked: Asked, indexed: Identity | None) -> Identity | None:
    """Return the store's own entry for an identity from the index, which lacks the secret access keys."""
    return None if indexed is None else asked.stored.identities[find_position(asked.index.stored.identities, indexed)]


def of_kind(asked: Asked, kind: IdentityKind) -> list[Identity]:
    """Return all users or all roles of the caller's account."""
    prefix = arn_below(asked.signer.account, kind.word, "/", "")
    return [identity for identity in asked.stored.identities if identity.arn.startswith(prefix)]


def conditions_of(identity: Identity) -> dict[str, Values]:
    """Return the condition keys that describe a user or role as the resource of a request."""
    tags = identity.tags.items()
    boundary: dict[str, Values] = {BOUNDARY: identity.boundary} if identity.has_managed_boundary else {}
    return {**values_by_key("aws:resourcetag/", tags), **values_by_key("iam:resourcetag/", tags), **boundary}


def new_identity(kind: IdentityKind, asked: Asked, request: Any) -> Identity:  # noqa: ANN401, CreateUser or CreateRole
    """Return the new user or role that a CreateUser or CreateRole request describes.

    Raises ServiceError AccessDenied, EntityAlreadyExists, LimitExceeded, InvalidInput, or NoSuchEntity if the
    permissions boundary does not exist.
    """
    account, name = asked.signer.account, kind.name_in(request)
    arn, tags = arn_below(account, kind.word, request.path or "/", name), requested_tags(request.tags)
    boundary = request.permissions_boundary or ""
    stated: dict[str, Values] = {BOUNDARY: boundary} if boundary else {}
    asked.judge(f"iam:Create{kind.noun}", arn, {**of_request(tags), **stated})
    if tags:  # tags can grant permissions, so setting them at creation needs the permission to tag
        asked.judge(f"iam:Tag{kind.noun}", arn, of_request(tags))
    require_free_name(kind, asked, name)
    if asked.index.kind_counts.get((account, kind.word), 0) >= kind.most:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for {kind.noun}sPerAccount: {kind.most}")
    require_boundary(asked, boundary)
    return Identity(arn, asked.new_id(kind.prefix), boundary=boundary, tags=with_tags({}, tags), created=asked.now)


def require_free_name(kind: IdentityKind, asked: Asked, name: str, renamed: Identity | None = None) -> None:
    """Raise ServiceError EntityAlreadyExists if another identity has this name, ignoring path and case."""
    own_uses = int(renamed is not None and renamed.name[2].lower() == name.lower())
    if asked.index.name_counts.get((asked.signer.account, kind.word, name.lower()), 0) > own_uses:
        raise ServiceError("EntityAlreadyExists", f"{kind.noun} with name {name} already exists.")


def require_boundary(asked: Asked, arn: str) -> None:
    """Raise ServiceError NoSuchEntity unless this is a managed policy of the caller's account, or empty."""
    if arn and own_policy(asked, arn) is None:
        raise ServiceError("NoSuchEntity", f"Scope ARN: {arn} does not exist or is not attachable.")


def own_policy(asked: Asked, arn: str) -> ManagedPolicy | None:
    """Return the managed policy with this ARN; None if the caller's account has none."""
    found = next((policy for policy in asked.stored.policies if policy.arn == arn), None)
    return found if found is not None and found.account == asked.signer.account else None


def with_identity(stored: StoredRegister, before: Identity | None, after: Identity | None) -> StoredRegister:
    """Return the store with ``before`` replaced by ``after``. Pass None for one of them to add or remove.

    Raises ServiceError LimitExceeded if the identity's policies would be too large for a proof.
    """
    added = () if after is None else (after,)
    require_fitting(stored, added)
    identities = stored.identities
    position = len(identities) if before is None else find_position(identities, before)
    return replace(stored, identities=identities[:position] + added + identities[position + 1 :])


def require_fitting(stored: StoredRegister, identities: Register) -> None:
    """Raise ServiceError LimitExceeded if the policies of one of these identities are too large for a proof."""
    needs_texts = any(identity.managed or identity.has_managed_boundary for identity in identities)
    texts = texts_in_force(stored.policies) if needs_texts else {}
    for identity in identities:
        size = resolved(identity, texts).policies_size
        if size > POLICIES_SIZE:
            raise ServiceError(
                "LimitExceeded",
                f"All policies of {identity.arn} and its permissions boundary would have {size} bytes together. "
                f"Cannot exceed quota for PolicySize: {POLICIES_SIZE}",
            )
