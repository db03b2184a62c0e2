"""``keystead principal issuer``: registers the identity providers whose tokens can be used to assume roles."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import chdir
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.iam.principals import (
    describe_json_error,
    find_trust_problems,
    lock_identity_store,
    read_identity_store,
    read_text,
    warn_of_misplaced_claims,
)
from keystead.core.common_metrics import Sample
from keystead.core.identities import fetch_report, issuers
from keystead.core.identities.revocations import add_revocation
from keystead.core.identities.store import IdentityStore
from keystead.core.text import find_lookalike
from keystead.errors import ForbiddenError, FormatError, PeerUnavailable
from keystead.host import service_names
from keystead.host.config import production
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.identifiers import AccountId
from keystead.output.formatting import create_table, format_command, format_multiline_cell
from keystead.output.printing import create_console
from keystead.transport.monitoring import read_report
from keystead.transport.unix import UnixNetwork

_AWS_STS_AUDIENCE: Final = "sts.amazonaws.com"
"""The audience of tokens meant for AWS. If both accept it, a token sent to one can be replayed at the other."""


class IssuerReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead principal issuer list --json``."""

    name: str
    arn: str
    """The ARN by which trust policies in the installation's own account refer to the issuer."""
    url: str
    audiences: list[str]
    subject_claim: str
    keys: list[str]
    """Ids of the keys, each with its algorithms."""
    fetched: bool
    """Whether the keys are fetched from the URL."""
    membership_claims: list[str]
    accepts_access_tokens: bool
    accepts_unverified_email: bool
    fetch_error: str
    """Why this host cannot fetch the keys; empty if it can, or if its authentication service is not running."""
    skipped_keys: list[str]
    """The unusable keys in the fetched key set, each with the reason."""


class IssuerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead principal issuer put``."""

    keys: Path | None
    """A file with the issuer's public keys; None to fetch them."""
    url: str
    """Empty to keep the stored URL, or else to use the issuer's name with ``https://``."""
    audiences: tuple[str, ...]
    accepts_aws_tokens: bool
    """Whether to also accept tokens whose audience is AWS STS."""
    subject_claim: str | None
    """None to keep the stored claim, or else to use ``sub``."""
    membership_claims: tuple[str, ...] = ()
    accepts_access_tokens: bool = False
    accepts_unverified_email: bool = False


def put_issuer(data: Path, name: str, options: IssuerOptions, *, as_json: bool) -> int:
    """Register an issuer, or replace it, and print the ARN for trust policies."""
    if _AWS_STS_AUDIENCE in options.audiences:
        raise ForbiddenError(
            f"anyone who receives a token for {_AWS_STS_AUDIENCE} can also use it at AWS",
            "request tokens with your own audience, or accept the risk with --accept-aws-tokens",
        )
    issuer = issuers.Issuer(
        name=name,
        url=options.url or f"https://{name}",
        audiences=(*options.audiences, *([_AWS_STS_AUDIENCE] if options.accepts_aws_tokens else [])),
        keys=() if options.keys is None else _read_keys(options.keys),
        subject="sub" if options.subject_claim is None else options.subject_claim,
        is_fetched=options.keys is None,
        membership_claims=options.membership_claims,
        accepts_access_tokens=options.accepts_access_tokens,
        accepts_unverified_email=options.accepts_unverified_email,
    )
    with lock_identity_store(data, "issuer-put") as credentials:
        stored, now = credentials.current, HostClock().now()
        before = next((known for known in stored.issuers if known.name == name), None)
        requested = issuer
        if before is not None:
            issuer = _keep_omitted_settings(before, requested, options)
        # If the issuer was removed earlier, its old sessions must not become valid again.
        ended = add_revocation(stored.ended, f"{name}|", now, now) if before is None else stored.ended
        changed = replace(stored, issuers=issuers.put_issuer(stored.issuers, issuer), ended=ended)
        credentials.save_new_version(changed)
        account = stored.identities[0].account
    if as_json:
        print_json(_build_report(issuer, account, ()))
    else:
        print_lines(issuer.format_arn(account))
    if before is not None:
        _report_settings(before, requested, issuer)
    _warn_of_risky_settings(issuer)
    _warn_about_affected_roles(stored, changed)
    if issuer.is_fetched:
        print_message(_describe_next_fetch(issuer.url, _read_authentication_metrics(data)))
    return ExitStatus.DONE


def _warn_of_risky_settings(issuer: issuers.Issuer) -> None:
    if issuer.accepts_unverified_email:
        print_message(
            "warning: whoever can enter another person's email address at the provider can assume that person's roles",
            "keep --accept-unverified-email only if nobody but administrators can create accounts or change addresses",
        )
    elif issuer.subject in issuers.USER_CHOSEN_CLAIMS:
        print_message(
            f"warning: people who can change their own {issuer.subject} at the provider can assume the roles of others",
            "unless the provider prevents that, use --subject-claim sub",
        )
    if issuer.accepts_access_tokens:
        print_message(
            "warning: every application that gets access tokens for these audiences can assume the roles of its users. "
            f"To admit only some, test {issuer.name}:azp or {issuer.name}:client_id in the trust policies"
        )


def _keep_omitted_settings(before: issuers.Issuer, requested: issuers.Issuer, options: IssuerOptions) -> issuers.Issuer:
    """Keep the settings that decide who a token stands for. A reset would admit other people, or bypass a Deny."""
    subject = before.subject if options.subject_claim is None else requested.subject
    return replace(requested, url=options.url or before.url, subject=subject)


def _report_settings(before: issuers.Issuer, requested: issuers.Issuer, after: issuers.Issuer) -> None:
    """Name the omitted settings that were kept, and those that have changed."""
    if after.url != requested.url:
        print_message(f"kept --url {after.url}")
    if after.subject != requested.subject:
        print_message(f"kept --subject-claim {after.subject}")
    if changes := list(_list_changed_settings(before, after)):
        print_message(f"changed the settings of {after.name}; repeat every option that should stay:", *changes)
    if changes or not set(before.keys) <= set(after.keys):
        command = format_command("principal", "end-sessions", f"{after.name}|")
        print_message(f"sessions from the former keys and settings stay valid; to revoke them, run: {command}")


def _list_changed_settings(before: issuers.Issuer, after: issuers.Issuer) -> Iterator[str]:
    """Describe each setting that differs, with the old value that is needed to restore it."""
    old_settings = _describe_settings(before)
    for option, new in _describe_settings(after).items():
        if old_settings[option] != new:
            yield f"{option}: was {old_settings[option]}, is now {new}"


def _describe_settings(issuer: issuers.Issuer) -> dict[str, str]:
    return {
        "--url": issuer.url,
        "--keys": "fetched from the issuer" if issuer.is_fetched else "supplied in a file",
        "--audience": ", ".join(sorted(issuer.audiences)),
        "--subject-claim": issuer.subject,
        "--membership-claim": ", ".join(sorted(issuer.membership_claims)) or "none",
        "--accept-access-tokens": "on" if issuer.accepts_access_tokens else "off",
        "--accept-unverified-email": "on" if issuer.accepts_unverified_email else "off",
    }


def _read_keys(file: Path) -> tuple[issuers.IssuerKey, ...]:
    text = read_text(file)
    try:
        return issuers.parse_key_set(text.encode(), lambda key: print_message(f"warning: {file}: skipped {key}"))
    except FormatError as error:
        where = describe_json_error(text) or find_lookalike(text)
        raise ForbiddenError(
            f"{file}{where and ', '}{where}: {error}",
            "use an unmodified copy of the JSON Web Key Set (JWKS) that the issuer publishes",
        ) from None


def _warn_about_affected_roles(before: IdentityStore, after: IdentityStore) -> None:
    """Warn about the statements that are ineffective with the changed issuers."""
    changed = tuple(issuer for issuer in after.issuers if issuer not in before.issuers)
    for role in after.identities:
        if role.kind == "role":
            warn_of_misplaced_claims(role.arn, (*role.policies, role.boundary), changed)
        known = find_trust_problems(role, before.issuers)
        for problem in find_trust_problems(role, after.issuers):
            if problem not in known:
                print_message(f"warning: {role.arn}: {problem}")


def _read_authentication_metrics(data: Path) -> Sequence[Sample]:
    """Return the metrics of the host's authentication service; none if it is not running."""
    layout = production if data.resolve() == production.STATE_DIRECTORY else service_names
    address = layout.format_monitoring_address(service_names.AUTHENTICATION_SERVICE)
    try:
        with chdir(data):  # the absolute path may be too long for a socket
            return asyncio.run(read_report(UnixNetwork(), address)).samples
    except PeerUnavailable:
        return ()


def _describe_next_fetch(url: str, samples: Sequence[Sample]) -> str:
    if fetch_report.KEY_DOWNLOADS_DISABLED_REPORT in samples:
        return f"warning: {fetch_report.explain_how_to_supply_issuer_keys(url)}"
    when = "within seconds" if samples else "once Keystead runs with --issuer-host"
    return f"the fetcher requests its keys {when}: see the result in {format_command('principal', 'issuer', 'list')}"


def remove_issuer(data: Path, name: str, *, as_json: bool) -> int:
    """Remove an issuer, which invalidates the sessions obtained with its tokens."""
    with lock_identity_store(data, "issuer-remove") as credentials:
        stored = credentials.current
        changed = replace(stored, issuers=issuers.remove_issuer(stored.issuers, name))
        credentials.save_new_version(changed)
    _warn_about_affected_roles(stored, changed)
    if as_json:
        print_json({"removed": name})
    return ExitStatus.DONE


def list_issuers(data: Path, *, as_json: bool) -> int:
    """Print all issuers, and the problems with fetching their keys."""
    stored = read_identity_store(data)
    samples = _read_authentication_metrics(data) if any(issuer.is_fetched for issuer in stored.issuers) else ()
    reports = [_build_report(issuer, stored.identities[0].account, samples) for issuer in stored.issuers]
    if not samples and any(issuer.is_fetched for issuer in stored.issuers):
        print_message("warning: the authentication service does not respond, so failed fetches of keys are not shown")
    if as_json:
        print_json(reports)
        return ExitStatus.DONE
    table = create_table("issuer", "url", "audiences", "subject", "membership", "keys")
    for report in reports:
        keys = format_multiline_cell(report.keys or ["fetch failed" if report.fetch_error else "not fetched yet"])
        audiences = [*report.audiences, *(["(also access tokens)"] if report.accepts_access_tokens else [])]
        membership = format_multiline_cell(report.membership_claims)
        subject = "email (also unverified)" if report.accepts_unverified_email else report.subject_claim
        table.add_row(report.name, report.url, format_multiline_cell(audiences), subject, membership, keys)
    create_console().print(table)
    for report in reports:
        if report.fetch_error:
            print_lines(f"{report.name}: cannot fetch keys: {report.fetch_error}")
        print_lines(*[f"{report.name}: skipped {key}" for key in report.skipped_keys])
    return ExitStatus.DONE


def _build_report(issuer: issuers.Issuer, account: AccountId, samples: Sequence[Sample]) -> IssuerReport:
    algorithms: dict[tuple[str, bytes], list[str]] = {}
    for key in issuer.keys:
        algorithms.setdefault((key.id, key.public), []).append(key.algorithm)
    own_samples = samples if issuer.is_fetched else ()  # an issuer with supplied keys may have the same URL
    return IssuerReport(
        name=issuer.name,
        arn=issuer.format_arn(account),
        url=issuer.url,
        audiences=list(issuer.audiences),
        subject_claim=issuer.subject,
        keys=[f"{key_id} ({', '.join(names)})" for (key_id, _), names in algorithms.items()],
        fetched=issuer.is_fetched,
        membership_claims=list(issuer.membership_claims),
        accepts_access_tokens=issuer.accepts_access_tokens,
        accepts_unverified_email=issuer.accepts_unverified_email,
        fetch_error=fetch_report.list_issuer_key_download_failures(own_samples).get(issuer.url, ""),
        skipped_keys=fetch_report.list_unusable_issuer_keys(own_samples, issuer.url),
    )
