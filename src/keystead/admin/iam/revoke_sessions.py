"""``keystead principal end-sessions``: revokes temporary credentials before they expire."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.iam.evidence import read_recorded_changes
from keystead.admin.iam.principals import IdentityChange, find_shared_database
from keystead.core.identities.principals import find_identity
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS, add_revocation
from keystead.core.identities.store import IdentityStore
from keystead.errors import NotFoundError, UsageError
from keystead.host.advice import format_command
from keystead.host.arguments import parse_time
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.output.result import Remark, Result

_ACCESS_KEY_AND_PRINCIPAL_ID_PREFIXES: Final = ("AKIA", "AIDA", "AROA")
"""Prefixes of the ids of long-term access keys, users and roles."""
_TEMPORARY_ACCESS_KEY_ID_PATTERN: Final = re.compile(r"ASIA[A-Z2-7]{16}")


class RevocationReport(msgspec.Struct, frozen=True):
    """The output of ``keystead principal end-sessions --json``."""

    ended: str
    before: str


def revoke_sessions(data: Path, name: str, before: str) -> Result:
    """Revoke the sessions of a principal, access key or federated user that began before a cutoff time.

    Sessions that were obtained with those sessions are revoked too. Raises OperatorError.
    """
    now = HostClock().now()
    cutoff = _parse_cutoff(before, now) if before else now
    change = IdentityChange(data, "end-sessions")
    with change.lock() as credentials:
        revoked_name = _resolve_revocation_target(credentials.current, name)
        change.save(credentials, ended=add_revocation(credentials.current.ended, revoked_name, cutoff, now))
    is_unlisted = "|" in revoked_name or revoked_name.startswith("ASIA")
    remarks = list(_report_unknown_session(data, revoked_name, now)) if is_unlisted else []
    cutoff_text = datetime.fromtimestamp(cutoff / 1000, UTC).isoformat(timespec="seconds").replace("+00:00", "Z")
    verdict = f"revoked the sessions of {name} that began before {cutoff_text}, and all sessions obtained with them"
    if _TEMPORARY_ACCESS_KEY_ID_PATTERN.fullmatch(name):
        verdict = (
            f"session {name} is revoked, if it exists. To revoke roles that it assumed, name the origin of its chain"
        )
    elif not change.has_changed:
        verdict = f"the sessions of {name} that began before {cutoff_text} are already revoked"
    report = RevocationReport(revoked_name, cutoff_text)
    return Result(report=report, changed=change.has_changed, lines=[verdict], remarks=remarks, status=change.status)


def _report_unknown_session(data: Path, name: str, now: int) -> Iterator[Remark]:
    """Raise NotFoundError if no current session has this ID or origin; only warn if another host could have issued it.

    The revocation is stored first, because the audit trail may be incomplete, for example after a restore.
    """
    if name.endswith("|") or _has_recorded_session(data, name, now - MAX_SESSION_DURATION_MS):
        return
    problem = f"the revocation is stored, but this host's audit trail shows no recent session of {name}"
    advice = (
        f"check the spelling: {format_command('audit', 'show', '--json')} prints each session's accessKeyId and origin"
    )
    if not find_shared_database(data):
        raise NotFoundError(problem, advice)
    yield Remark(f"warning: {problem}. Unless another host issued it, {advice}")


def _has_recorded_session(data: Path, name: str, since: int) -> bool:
    recorded = read_recorded_changes(data, since)
    return any(name in (details.get("accessKeyId"), details.get("origin")) for _, details in recorded)


def _resolve_revocation_target(stored: IdentityStore, name: str) -> str:
    """Return the ID by which to revoke the sessions of ``name``; raises NotFoundError or UsageError.

    ``name`` is a principal, an access key, a session or an ``ISSUER|SUBJECT``. Keystead stores no list of sessions or
    subjects. For a session, only the syntax of its ID is checked. For a subject, only its issuer is looked up.
    """
    issuer, has_subject, _ = name.partition("|")
    if has_subject and not name.startswith(("arn:", "user/", "role/")):
        if all(known.name != issuer for known in stored.issuers):
            raise NotFoundError(
                f"there is no issuer {issuer}",
                f"give its name, not its URL: see {format_command('principal', 'issuer', 'list')}",
            )
        return name
    if name.startswith("ASIA"):
        if _TEMPORARY_ACCESS_KEY_ID_PATTERN.fullmatch(name) is None:
            raise UsageError(f"{name} is not the access key id of a session", "give all of its 20 characters")
        return name
    if name.startswith(_ACCESS_KEY_AND_PRINCIPAL_ID_PREFIXES):
        if not any(name in (known.unique_id, *[key.id for key in known.keys]) for known in stored.identities):
            raise NotFoundError(
                f"there is no access key, user or role with the id {name}",
                f"see {format_command('principal', 'list', '--json')}; "
                "if it was deleted, its sessions are already invalid",
            )
        return name
    return find_identity(stored.identities, name).unique_id


def _parse_cutoff(text: str, now: int) -> int:
    cutoff = parse_time(text)
    if not 0 < cutoff <= now:
        raise UsageError(f"{text} is not in the past", "omit --before to revoke all current sessions")
    if cutoff + MAX_SESSION_DURATION_MS <= now:
        print_message(
            f"every session that began before {text} has expired, so there is nothing to revoke",
            "check the date, or omit --before to revoke all current sessions",
        )
    return cutoff
