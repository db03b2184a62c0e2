"""The errors that each operation of the KMS protocol declares, for reference pages and descriptions of interfaces."""

from keystead.core.protocols.aws_json.extension import KEYSTEAD_OPERATIONS
from keystead.core.protocols.aws_json.model import GET_RESOURCES_OPERATION
from tools.generate_shapes import load_kms_model


def load_errors_by_operation() -> dict[str, frozenset[str]]:
    """Return the error codes of the operations in botocore's service model, and of Keystead's own."""
    of_aws = {
        name: frozenset(error["shape"] for error in operation["errors"])
        for name, operation in load_kms_model()["operations"].items()
    }
    of_aws[GET_RESOURCES_OPERATION] = frozenset({"InvalidParameterException", "KMSInternalException"})
    return of_aws | {name: operation.errors for name, operation in KEYSTEAD_OPERATIONS.items()}
