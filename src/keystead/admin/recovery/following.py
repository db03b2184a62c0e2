"""Brings a recovery member to the newest version of a domain, unless that would spend it on a rehearsal (ADR 0117)."""

import math
from typing import Final

from keystead.admin.recovery.member import RecoveryMember, build_older_documents_error, build_other_branch_error
from keystead.core.domain import change_request, own_recovery, succession
from keystead.core.domain.change_request import ApprovedRequest, ChangeRequest
from keystead.core.domain.own_recovery import OwnRecovery
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.errors import ForbiddenError
from keystead.host import terminal
from keystead.host.questions import require_yes
from keystead.host.system import HostClock
from keystead.output.formatting import format_command, format_time
from keystead.persistence.domain.domain_directory import DomainDirectory

_MS_PER_DAY: Final = 86_400_000
_MIN_ADVISED_LIFETIME_DAYS: Final = 7


def follow_domain(
    member: RecoveryMember, domain: DomainDirectory, approved: ApprovedRequest | None = None, *, yes: bool
) -> None:
    """Install the domain's newest version at the member; raises OperatorError or Refusal.

    ``approved`` is the recovery request that the member is about to apply. ``yes`` answers every question.
    """
    recovery = member.find_own_recovery()
    if recovery is not None:
        if not has_recovery(domain, recovery):
            _set_aside(member, recovery, domain, approved, yes=yes)
        elif domain.state.version > recovery.state.version:
            _confirm_recovery_was_real(member, recovery, yes=yes)
        elif approved is not None and domain.state.version == recovery.state.version:
            _require_new_request(recovery, change_request.CODEC.decode(approved.request))
    member.apply_missed_domain_changes(domain)


def has_recovery(domain: DomainDirectory, recovery: OwnRecovery) -> bool:
    """Whether a domain directory has installed the recovery, or is in the middle of it."""
    # A change of members or attributes is never pruned.
    installed = domain.files.read_domain_token(recovery.state.version)
    return recovery.last_token == (installed or domain.files.last_started_domain_token)


def find_learned_version(recovery: OwnRecovery, domain: DomainDirectory) -> tuple[DomainState, VerifiedDomainToken]:
    """Return the first token that the member can continue with, and its predecessor; raises ForbiddenError."""
    for predecessor, successor in domain.iter_verified_tokens():
        if successor.state.version >= recovery.learned_version:
            # Stops whoever supplies the documents (T1, T5) from undoing a change that the member has learned.
            if not own_recovery.continues_learned_version(recovery, predecessor, successor):
                raise build_other_branch_error(recovery.learned_version)
            return predecessor, successor
    raise build_older_documents_error(domain.state.version, recovery.learned_version)


def confirm_or_refuse(situation: str, question: str, *, yes: bool) -> None:
    """Explain a step that cannot be undone, and raise ForbiddenError unless the operator answers yes."""
    terminal.print_message(situation)
    require_yes(question, yes=yes, outcome="the medium is unchanged")


def _set_aside(
    member: RecoveryMember,
    recovery: OwnRecovery,
    domain: DomainDirectory,
    approved: ApprovedRequest | None,
    *,
    yes: bool,
) -> None:
    predecessor, successor = find_learned_version(recovery, domain)
    member.require_sealing_key_of(domain.state)
    if approved is None:
        _require_new_change(recovery, domain)
    else:
        request = succession.verify_change_request(domain.state, domain.hash, approved, HostClock().now())
        _require_new_request(recovery, request)
    confirm_or_refuse(
        f"{_describe_recovery(member, recovery)}. This domain directory does not have that recovery. "
        "If it was a rehearsal or a failed attempt, the medium can set it aside, and will no longer serve it",
        "Are the modules and the data directory of that recovery gone for good?",
        yes=yes,
    )
    member.set_aside_own_recovery(domain, predecessor, successor)
    terminal.print_message(f"the recovery of version {recovery.state.version} is set aside")


def _confirm_recovery_was_real(member: RecoveryMember, recovery: OwnRecovery, *, yes: bool) -> None:
    confirm_or_refuse(
        f"{_describe_recovery(member, recovery)}. This domain directory continues that recovery. "
        "Once the medium follows it, it can NEVER AGAIN recover the installation from before, so stop in a rehearsal",
        "Was that recovery real, and is the installation from before it gone for good?",
        yes=yes,
    )


def _require_new_request(recovery: OwnRecovery, request: ChangeRequest) -> None:
    # Stops the replay of a request that the member has applied before, which would fork the domain (M14).
    if not own_recovery.is_new_request(recovery, request):
        raise ForbiddenError(
            f"the medium has applied a request that expires at {format_time(recovery.request.expires)}, "
            "and needs a new request that expires later",
            f"write one with {format_command('recovery', 'begin', '--expires', _choose_lifetime(recovery))}, "
            "and have it signed",
        )


def _require_new_change(recovery: OwnRecovery, domain: DomainDirectory) -> None:
    # Stops the lost modules' coordinator (T5) from taking the member away from a real recovery.
    if not any(own_recovery.has_new_request_of_quorum(recovery, *step) for step in domain.iter_verified_tokens()):
        command = format_command("domain", "request", "--expires", _choose_lifetime(recovery), "add-domain-key")
        raise ForbiddenError(
            f"the medium has performed a recovery (version {recovery.state.version}) that this domain directory does "
            "not have, and the quorum has not changed this domain since",
            "if that recovery was real, specify its data directory. If it was a rehearsal, have the quorum sign any "
            f"change, and repeat this command. For example, begin a rotation: {command}",
        )


def _choose_lifetime(recovery: OwnRecovery) -> str:
    remaining_days = math.ceil((recovery.request.expires - HostClock().now()) / _MS_PER_DAY)
    return f"{max(remaining_days, _MIN_ADVISED_LIFETIME_DAYS)}d"


def _describe_recovery(member: RecoveryMember, recovery: OwnRecovery) -> str:
    # Every recovery from the same backup chooses the same names, so only the IDs tell its modules apart.
    others = sorted(f"{other.name} ({other.id.hex()[:8]})" for other in recovery.state.members if other.id != member.id)
    return (
        f"this medium has recovered the domain as version {recovery.state.version}, "
        f"with {', '.join(others) or 'no new modules yet'}, "
        f"on a request with the expiry {format_time(recovery.request.expires)}"
    )
