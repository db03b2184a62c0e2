"""Keystead.DescribeDomain in the security module (``spec/domain-description.md``).

The module only authorizes the request. The front end then collects the data and builds the response.
"""

from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json.extension import DescribeDomainRequest
from keystead.core.protocols.aws_json.model import Shape


class PermissionToDescribeDomain(Shape, frozen=True, kw_only=True):
    """The empty result that tells the front end that it may describe the domain."""


def authorize_describe_domain(
    _context: OperationContext, _request: DescribeDomainRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Tell the front end that the caller may describe the domain.

    The result is not signed, because the front end does not have to show it to any other service.
    """
    return OperationResult(PermissionToDescribeDomain())
