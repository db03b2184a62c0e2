"""The users and roles that operations of AWS IAM are about. All of them are in the caller's own account.

Every function that returns one has judged the caller before: by the ARN with its path, by its tags and by its
permissions boundary. So whoever may manage the users below a path, or those within a boundary, reaches no others.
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
"""The condition key for the ARN of a permissions boundary: the requested one, or else that of the identity."""


class IdentityKind(msgspec.Struct, frozen=True):
    """Users or roles, which have many operations in common."""

    noun: str
    """As in the names of operations."""
    prefix: str
    """Of unique ids."""
    most: int
    """Maximum in an account, as in AWS IAM."""

    @property
    def word(self) -> str:
        """As in ARNs."""
        return self.noun.lower()

    def name_in(self, request: object) -> str:
        """Return the name of the user or role in a request."""
        return str(getattr(request, f"{self.word}_name"))


USER: Final = IdentityKind("User", "AIDA", 5_000)
ROLE: Final = IdentityKind("Role", "AROA", 1_000)


def operation(name: str, run: Callable[[Asked, Any], Done], *, changes: bool = False) -> IdentityOperation:
    """Return an operation of AWS IAM with the parameters of its service model."""
    shape = getattr(iam_shapes, f"{name}Request")

    def run_for(asked: Asked, request: Any) -> Done:  # noqa: ANN401, one for each operation
        _require_lasting(asked.signer)
        return run(asked, request)

    return IdentityOperation(name=name, service=IAM, parameters=shape, run=run_for, changes=changes)


def _require_lasting(caller: Caller) -> None:
    """Raise ServiceError InvalidClientTokenId for a session of a user without a second factor, as AWS IAM does.

    Whoever finds such a session could make an access key with it, which lasts.
    """
    session = caller.session
    if session is not None and not session.second_factor and (caller.attached is None or not caller.attached.role):
        raise ServiceError("InvalidClientTokenId", "The security token included in the request is invalid")


def of_both(
    verb: str, rest: str, run: Callable[[IdentityKind, str, Asked, Any], Done], *, changes: bool = False
) -> tuple[IdentityOperation, IdentityOperation]:
    """Return an operation that users and roles have in common, such as ``Put`` and ``Policy``, for each of them."""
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
    """Return the user or role that a request names.

    ``stated`` has the condition keys of the request's other parameters. Raises ServiceError: AccessDenied, and
    NoSuchEntity for a caller who may do this to anybody of that name.
    """
    account, name = asked.signer.account, kind.name_in(request)
    found = _find_in_store(asked, asked.index.identities_by_name.get((account, kind.word, name)))
    arn = arn_below(account, kind.word, "/", name) if found is None else found.arn
    try:
        asked.judge(action, arn, stated if found is None else {**conditions_of(found), **stated})
    except AccessDenied as denied:  # worded as AWS IAM does: the path would tell a stranger that there is one
        raise ServiceError(denied.code, (denied.message or "").replace(arn, f"{kind.word} {name}")) from None
    if found is None:
        raise no_such(kind, name)
    return found


def signer_or_subject(action: str, asked: Asked, request: Any) -> Identity:  # noqa: ANN401, one of several requests
    """Return the user that a request names, or else whoever signed it; raises ServiceError as ``subject`` does."""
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
    """Return the condition keys that follow from a user or role."""
    tags = identity.tags.items()
    boundary: dict[str, Values] = {BOUNDARY: identity.boundary} if identity.has_managed_boundary else {}
    return {**values_by_key("aws:resourcetag/", tags), **values_by_key("iam:resourcetag/", tags), **boundary}


def new_identity(kind: IdentityKind, asked: Asked, request: Any) -> Identity:  # noqa: ANN401, CreateUser or CreateRole
    """Return the user or role that a request describes.

    Raises ServiceError: AccessDenied, EntityAlreadyExists, LimitExceeded, InvalidInput, and NoSuchEntity for a
    permissions boundary that does not exist.
    """
    account, name = asked.signer.account, kind.name_in(request)
    arn, tags = arn_below(account, kind.word, request.path or "/", name), requested_tags(request.tags)
    boundary = request.permissions_boundary or ""
    stated: dict[str, Values] = {BOUNDARY: boundary} if boundary else {}
    asked.judge(f"iam:Create{kind.noun}", arn, {**of_request(tags), **stated})
    if tags:  # policies give rights by them, so whoever may not set tags must not bring them along
        asked.judge(f"iam:Tag{kind.noun}", arn, of_request(tags))
    require_free_name(kind, asked, name)
    if asked.index.kind_counts.get((account, kind.word), 0) >= kind.most:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for {kind.noun}sPerAccount: {kind.most}")
    require_boundary(asked, boundary)
    return Identity(arn, asked.new_id(kind.prefix), boundary=boundary, tags=with_tags({}, tags), created=asked.now)


def require_free_name(kind: IdentityKind, asked: Asked, name: str, renamed: Identity | None = None) -> None:
    """Raise ServiceError EntityAlreadyExists if a user or role has this name, on whatever path and in whatever case."""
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
    """Return the register with a user or role added, replaced or removed.

    Raises ServiceError LimitExceeded if the policies do not fit into the proofs of its requests.
    """
    added = () if after is None else (after,)
    require_fitting(stored, added)
    identities = stored.identities
    position = len(identities) if before is None else find_position(identities, before)
    return replace(stored, identities=identities[:position] + added + identities[position + 1 :])


def require_fitting(stored: StoredRegister, identities: Register) -> None:
    """Raise ServiceError LimitExceeded if the policies of one of these do not fit into the proofs of its requests."""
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
