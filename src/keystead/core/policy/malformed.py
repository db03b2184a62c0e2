"""The error for invalid policies."""

from keystead.errors import ServiceError


def build_malformed_policy_error(problem: str) -> ServiceError:
    """Return a MalformedPolicyDocumentException. ``problem`` must not quote the policy."""
    return ServiceError("MalformedPolicyDocumentException", problem)
