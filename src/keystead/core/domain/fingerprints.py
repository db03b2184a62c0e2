"""The fingerprints that operators compare before they approve a change that adds keys or a host.

The command that creates a key or a host prints the same fingerprint. Comparing the two stops an attacker from
substituting a key on its way to the signers (M39).
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from keystead.core.domain import change_request
from keystead.core.domain.state import DomainState, Member, Operator, compute_module_fingerprint
from keystead.core.encoding import DocumentCodec
from keystead.primitives.digest import format_fingerprint, sha256

_HOST_CODEC: Final[DocumentCodec[change_request.AddHost]] = DocumentCodec(
    change_request.AddHost, "keystead host", 1, change_request.omit_empty_field_from_add_host
)


class FingerprintCheck(msgspec.Struct, frozen=True):
    """A fingerprint that must match the one printed where the key or host was created."""

    what: str
    fingerprint: str
    printed_by: str
    """The command or log that printed it first."""


def compute_document_fingerprint(document: bytes) -> str:
    """Return the SHA-256 fingerprint of an encoded document."""
    return format_fingerprint(sha256(document))


def compute_host_fingerprint(change: change_request.AddHost) -> str:
    """Return the fingerprint of a new host, which covers the host's modules and the public keys of its services."""
    return compute_document_fingerprint(_HOST_CODEC.encode(change))


def compute_operator_fingerprint(operator: Operator) -> str:
    """Return the fingerprint of an operator's key, as ``ssh-keygen -l`` prints it."""
    return format_fingerprint(sha256(operator.key))


def list_fingerprints_to_compare(
    change: change_request.DomainChange, before: DomainState | None = None
) -> Iterator[FingerprintCheck]:
    """Yield the fingerprint of each module, host or operator that a change adds, for approvers to compare.

    Modules and operators that are already in the domain ``before`` are skipped.
    """
    match change:
        case change_request.AddMember(member):
            yield _describe_module_fingerprint(member)
        case change_request.AddHost(member):
            what = f"the host of {member.name}"
            yield FingerprintCheck(what, compute_host_fingerprint(change), "keystead join, on that host")
        case change_request.AddOperator(operator) if before is None or before.find_operator(operator.id) is None:
            what = f"the key of {operator.name}"
            yield FingerprintCheck(
                what, compute_operator_fingerprint(operator), "ssh-keygen -l, where the key was made"
            )
        case change_request.RecoverDomain(members):
            yield from (
                _describe_module_fingerprint(listed)
                for listed in members
                if before is None or before.find_member(listed.id) is None
            )
        case _:  # the change contains no keys, or only keys that modules have signed
            pass


def _describe_module_fingerprint(member: Member) -> FingerprintCheck:
    shown = compute_module_fingerprint(member.identity, member.sealing, member.slot)
    return FingerprintCheck(f"the module {member.name}", shown, "its log, or the command that made it")
