"""STS GetCallerIdentity, which many clients call before anything else."""

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.rendering import Content
from keystead.core.protocols.aws_query.sts_shapes import GetCallerIdentityRequest


def caller_identity(arn: str, user_id: str, account: str) -> dict[str, Content]:
    """Return the result of GetCallerIdentity."""
    return {"Arn": arn, "UserId": user_id, "Account": account}


def _get_caller_identity(asked: Asked, _: GetCallerIdentityRequest) -> Done:
    caller = asked.signer
    user_id = str(caller.context.get("aws:userid", caller.account))  # a root user has the account id
    return Done(content=caller_identity(caller.principal, user_id, caller.account))


GET_CALLER_IDENTITY = IdentityOperation(
    name="GetCallerIdentity", service=decoding.STS, parameters=GetCallerIdentityRequest, run=_get_caller_identity
)
