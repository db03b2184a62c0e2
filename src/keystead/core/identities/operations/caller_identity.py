"""STS GetCallerIdentity, which many clients call before anything else."""

from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.protocols.aws_query import decoding
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.core.protocols.aws_query.sts_shapes import GetCallerIdentityRequest


def render_caller_identity(arn: str, user_id: str, account: str) -> dict[str, ResponseContent]:
    """Return the result of GetCallerIdentity."""
    return {"Arn": arn, "UserId": user_id, "Account": account}


def _get_caller_identity(context: IamRequestContext, _: GetCallerIdentityRequest) -> IamResult:
    caller = context.authenticated_caller
    user_id = str(caller.context.get("aws:userid", caller.account))  # a root user has the account id
    return IamResult(content=render_caller_identity(caller.principal, user_id, caller.account))


GET_CALLER_IDENTITY = IdentityOperation(
    name="GetCallerIdentity",
    service=decoding.STS_SERVICE_NAME,
    parameters=GetCallerIdentityRequest,
    run=_get_caller_identity,
)
