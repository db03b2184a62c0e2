"""Keystead.DescribePlacement: reports where the keys of a region are kept (``spec/placement.md``)."""

from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json import extension


def describe_where_keys_are_kept(
    context: OperationContext, _request: extension.DescribePlacementRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Report where this region's keys are kept, and who operates the service (DescribePlacement).

    The response lists the attributes, such as ``place=frankfurt``, that the domain requires of its security modules,
    and those that it requires of its operators.
    """
    domain = context.domain
    return OperationResult(
        extension.DescribePlacementResponse(
            region=context.region,
            domain_version=domain.version,
            module_attributes=list(domain.placement.required_of_modules),
            operator_attributes=list(domain.placement.required_of_operators),
            is_in_hsms=all(member.hsm_rsa_modulus for member in domain.members),
        )
    )
