"""Tells operators when the value changes against which their customers verify erasure statements."""

from keystead.core.domain.state import DomainState
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.output.result import Remark
from keystead.primitives.digest import format_fingerprint


def describe_new_fingerprint(before: DomainState, after: DomainState) -> list[Remark]:
    """Return the value to publish, if the active modules have changed."""
    fingerprint = compute_statement_fingerprint(after)
    if fingerprint == compute_statement_fingerprint(before):
        return []
    advice = "if customers verify your erasure statements, publish the new statement fingerprint"
    return [Remark(f"{advice}: {format_fingerprint(fingerprint)}")]
