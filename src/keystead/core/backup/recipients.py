"""Decides which recovery keys open new backups, on hosts and in pods alike (``spec/encrypted-backups.md``, section 1).

Keys are named by their fingerprints. A recipient is either in the record already, or is the key that an operator gives.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from keystead.core.backup.notices import Notice
from keystead.errors import ForbiddenError, NotFoundError, UsageError

_USE_KEPT_KEY: Final = (
    "give --recovery-key the key from your safe place, or add --new-recovery-key if you want another one"
)


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The change of the recovery keys that an operator asks for."""

    given: str = ""
    """The recovery key that the operator holds, if any."""
    missing_file: str = ""
    """The file that would be created for it."""
    may_create: bool = True
    """Whether that file may be created although the domain has a recovery key."""
    removed: Sequence[str] | None = ()
    """None for all others."""
    is_confirmed: bool = False
    """Whether the operator insists on the given key, whatever the evidence says about it."""
    override: str = ""
    """How to insist."""


class Trial(msgspec.Struct, frozen=True):
    """The result of trying the given key on the backups in a target."""

    target: str
    opens_any: bool = False
    fails_on_any: bool = False
    is_outdated: bool = False
    """Whether it opens earlier backups of the domain, but not the newest."""


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """Facts about recovery keys from the database, the coordinator and the target.

    Any of these sources may lie, so evidence never adds a recipient.
    """

    has_key: bool = False
    """Whether the domain has had a recovery key."""
    known: frozenset[str] = frozenset()
    """The keys of the host's regions, or the one that it was restored with."""
    used: frozenset[str] = frozenset()
    """The keys for which any host or job has recorded backups."""
    replaced: frozenset[str] = frozenset()
    on_all_hosts: frozenset[str] | None = None
    """The keys of the last backups of the installation's hosts; None unless there are several."""
    trials: Sequence[Trial] = ()
    """The first is of the target that the backups go to."""
    newer: Notice | None = None
    """The notice which shows that the record has gone back in time."""


class Decision(msgspec.Struct, frozen=True):
    """The recipients of new backups."""

    recipients: tuple[str, ...]
    doubt: str = ""
    """Why the given key seems to have been replaced. Only an operator's answer can overrule this."""


def decide_recipients(record: Sequence[str], request: Request, evidence: Evidence) -> Decision:
    """Return the recipients that follow those in the record; raises OperatorError if the request is a mistake."""
    _refuse_typing_errors(record, request, evidence)
    doubt = "" if request.is_confirmed else _find_sign_of_replacement(request.given, evidence)
    if request.given and not (request.is_confirmed or doubt):
        _refuse_unrelated_key(record, request, evidence)
        _refuse_key_of_one_host(record, request, evidence)
    trusted = _select_after_revert(record, request.given, evidence.newer)
    leaving = set(record if request.removed is None else request.removed) - {request.given}
    recipients = [key for key in trusted if key not in leaving]
    if request.given and request.given not in recipients:
        recipients.append(request.given)
    if recipients:
        return Decision(tuple(recipients), doubt)
    if trusted:
        raise ForbiddenError("backups need at least one recovery key", "replace this one instead of removing it")
    raise UsageError(
        "there is no current recovery key",
        "name its file with --recovery-key. If the domain has never had one, that file is created",
    )


def _refuse_typing_errors(record: Sequence[str], request: Request, evidence: Evidence) -> None:
    known = evidence.known.union(record)
    if unknown := set(request.removed or ()) - known - evidence.replaced:
        raise NotFoundError(
            f"there is no recovery key {min(unknown)}",
            f"check the fingerprint. It may already be gone: the present ones are {', '.join(sorted(known))}",
        )
    if request.missing_file and not request.may_create and (known or evidence.has_key):
        names = "".join(f" ({key})" for key in sorted(known))
        raise ForbiddenError(
            f"there is no file {request.missing_file}, but this installation already has a recovery key{names}",
            _USE_KEPT_KEY + (". A setup without --recovery-key keeps the present keys" if record else ""),
        )


def _find_sign_of_replacement(given: str, evidence: Evidence) -> str:
    for trial in evidence.trials:
        if trial.is_outdated:
            return f"the recovery key {given} opens earlier backups in {trial.target}, but not the newest"
    if given in evidence.replaced:
        return f"an operator has removed the recovery key {given} from the backups"
    return ""


def _refuse_unrelated_key(record: Sequence[str], request: Request, evidence: Evidence) -> None:
    """Refuse a first recipient that opens none of the domain's backups. Beside others, it would lock nobody out."""
    if record or not evidence.has_key or not evidence.trials or evidence.trials[0].opens_any:
        return
    given, trial = request.given, evidence.trials[0]
    if trial.fails_on_any:
        raise ForbiddenError(f"the recovery key {given} opens none of the backups in {trial.target}", _USE_KEPT_KEY)
    if given not in evidence.known | evidence.used:
        problem = f"the domain has backups elsewhere, and the recovery key {given} is not known to open any"
        raise ForbiddenError(problem, _USE_KEPT_KEY)


def _refuse_key_of_one_host(record: Sequence[str], request: Request, evidence: Evidence) -> None:
    """Refuse another key than the one to which other hosts have changed. No key would open the backups of all."""
    if evidence.on_all_hosts is None or not record or request.given in record:
        return
    newer = evidence.on_all_hosts.difference(record, evidence.replaced)
    # A host reports its new key only a few seconds after its first backup for it.
    is_shared = request.given in newer or any(trial.opens_any for trial in evidence.trials[:1])
    if not is_shared and (newer or evidence.replaced.intersection(record)):
        names = "".join(f" ({key})" for key in sorted(newer))
        raise ForbiddenError(
            f"nothing was changed, because another host has a newer recovery key{names}, "
            "and a restore needs one for all",
            "give --recovery-key that key, as in "
            "docs/how-to/incidents-in-clusters.md#the-recovery-key-of-several-hosts. "
            f"To start again with another key on every host, {request.override}",
        )


def _select_after_revert(record: Sequence[str], given: str, newer: Notice | None) -> Sequence[str]:
    """Return the recipients that no operator can have removed before the host went back in time."""
    if newer is None:
        return record
    later = newer.choices.recipients
    if later and given in record and given not in later:
        raise ForbiddenError(
            f"the recovery key {given} was removed before this host went back in time",
            f"give --recovery-key the file of {' or '.join(later)}, or a new file with --new-recovery-key",
        )
    # After the end of a stream, further removals are recorded in another that this host cannot read.
    return record if given and newer.end is None else ()
