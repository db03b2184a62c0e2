"""The fingerprints that operators compare before they approve a change that adds keys or a host.

The command that creates a key or a host prints the same fingerprint. Comparing the two stops an attacker from
substituting a key on its way to the signers (M39).
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from keystead.core.domain import change_request
from keystead.core.domain.state import DomainState, Member, Operator, module_fingerprint
from keystead.core.encoding import DocumentCodec
from keystead.primitives.digest import fingerprint, sha256

_HOST: Final[DocumentCodec[change_request.AddHost]] = DocumentCodec(
    change_request.AddHost, "keystead host", 1, change_request.shorten_host
)


class Comparison(msgspec.Struct, frozen=True):
    """A fingerprint that must match the one printed where the key or host was created."""

    what: str
    fingerprint: str
    printed_by: str
    """The command or log that printed it first."""


def document_fingerprint(document: bytes) -> str:
    """Return the fingerprint of a document, over all its bytes."""
    return fingerprint(sha256(document))


def host_fingerprint(change: change_request.AddHost) -> str:
    """Return the fingerprint of a new host. It covers all that a quorum approves: its modules and service keys."""
    return document_fingerprint(_HOST.encode(change))


def operator_fingerprint(operator: Operator) -> str:
    """Return the fingerprint of an operator's key, as ``ssh-keygen -l`` prints it."""
    return fingerprint(sha256(operator.key))


def comparisons(change: change_request.DomainChange, before: DomainState | None = None) -> Iterator[Comparison]:
    """Yield the fingerprints to compare before approving a change. Keys already in the domain need no check."""
    match change:
        case change_request.AddMember(member):
            yield _module(member)
        case change_request.AddHost(member):
            what = f"the host of {member.name}"
            yield Comparison(what, host_fingerprint(change), "keystead join, on that host")
        case change_request.AddOperator(operator) if before is None or before.operator(operator.id) is None:
            what = f"the key of {operator.name}"
            yield Comparison(what, operator_fingerprint(operator), "ssh-keygen -l, where the key was made")
        case change_request.Recover(members):
            yield from (_module(one) for one in members if before is None or before.member(one.id) is None)
        case _:  # the change contains no keys, or only keys that modules have signed
            pass


def _module(member: Member) -> Comparison:
    shown = module_fingerprint(member.identity, member.sealing, member.slot)
    return Comparison(f"the module {member.name}", shown, "its log, or the command that made it")
