"""``keystead principal issuer``: registers the identity providers whose tokens can be used to assume roles."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import chdir
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.iam import evidence
from keystead.admin.iam.principals import (
    IdentityChange,
    describe_json_error,
    find_trust_problems,
    list_misplaced_claims,
    read_identity_store,
    read_text,
)
from keystead.core.common_metrics import Sample
from keystead.core.identities import fetch_report, issuers
from keystead.core.identities.principals import Identity
from keystead.core.identities.revocations import add_revocation
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.principals import FEDERATED_PREFIX, PROVIDER_ARN_MARKER
from keystead.core.text import find_lookalike
from keystead.errors import ForbiddenError, FormatError, PeerUnavailable
from keystead.host import service_names
from keystead.host.config import production
from keystead.host.exit_status import ExitStatus
from keystead.host.questions import require_yes
from keystead.host.system import HostClock
from keystead.identifiers import AccountId
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result, Table
from keystead.services.authentication.issuer_keys import REFRESH_INTERVAL_SECONDS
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


def put_issuer(data: Path, name: str, options: IssuerOptions, *, confirmed: bool) -> Result:
    """Register an issuer, or replace it, and return the ARN for trust policies."""
    if _AWS_STS_AUDIENCE in options.audiences:
        raise ForbiddenError(
            f"anyone who receives a token for {_AWS_STS_AUDIENCE} can also use it at AWS",
            "request tokens with your own audience, or accept the risk with --accept-aws-tokens",
        )
    skipped: list[str] = []
    issuer = issuers.Issuer(
        name=name,
        url=options.url or f"https://{name}",
        audiences=(*options.audiences, *([_AWS_STS_AUDIENCE] if options.accepts_aws_tokens else [])),
        keys=() if options.keys is None else _read_keys(options.keys, skipped),
        subject="sub" if options.subject_claim is None else options.subject_claim,
        is_fetched=options.keys is None,
        membership_claims=options.membership_claims,
        accepts_access_tokens=options.accepts_access_tokens,
        accepts_unverified_email=options.accepts_unverified_email,
    )
    current = read_identity_store(data)
    if issuer.is_fetched and any(known.name == name and not known.is_fetched for known in current.issuers):
        require_yes(
            f"The keys of {name} came from a file. Remove them, and trust the keys that the fetcher finds at its URL?",
            yes=confirmed,
            otherwise="to keep them, give that file with --keys",
        )
    if roles := _list_inherited_roles(current, name, options.url):
        require_yes(
            f"The trust policies of {', '.join(roles)} already name {name}, and may mean another provider. "
            f"Let the users of {issuer.url} assume these roles?",
            yes=confirmed,
            otherwise="if it is another provider, give it another name",
        )
    change = IdentityChange(data, "issuer-put")
    with change.lock() as credentials:
        stored, now = credentials.current, HostClock().now()
        before = next((known for known in stored.issuers if known.name == name), None)
        requested = issuer
        if before is not None:
            issuer = _keep_omitted_settings(before, requested, options)
        # The sessions of an earlier provider with this name must neither stay valid nor become valid again.
        is_new = before is None or before.url != issuer.url
        ended = add_revocation(stored.ended, f"{name}|", now, now) if is_new else stored.ended
        changed = replace(stored, issuers=issuers.put_issuer(stored.issuers, issuer), ended=ended)
        change.save(credentials, issuers=changed.issuers, ended=ended)
        account = stored.identities[0].account
    remarks = [Remark(f"warning: {options.keys}: skipped {key}") for key in skipped]
    remarks += _warn_of_risky_settings(issuer)
    remarks += _warn_about_affected_roles(stored, changed)
    if issuer.is_fetched:
        remarks += describe_next_fetch(issuer, changed.issuers, _read_authentication_metrics(data))
    if before is not None:
        remarks += _report_settings(before, requested, issuer)
    verdict = f"{'updated' if before else 'registered'} the issuer {name}"
    has_ended_sessions = is_new and before is not None
    return Result(
        report=_build_report(issuer, account, ()),
        changed=change.has_changed,
        headlines=[Remark(verdict if change.has_changed else f"the issuer {name} already has these settings")],
        lines=[issuer.format_arn(account)],
        remarks=remarks,
        status=change.status if has_ended_sessions else ExitStatus.DONE,
    )


def _list_inherited_roles(stored: IdentityStore, name: str, url: str) -> list[str]:
    """Return the roles that would trust a provider only because it takes over a name."""
    before = next((known.url for known in stored.issuers if known.name == name), None)
    # As in AWS, a name that is its provider's URL can mean no other provider.
    if url in {"", before or f"https://{name}"}:
        return []
    return [role.arn for role in stored.identities if _names_issuer(role, name)]


def _names_issuer(role: Identity, name: str) -> bool:
    statements = parse_policy(role.trust, PolicyKind.TRUST).statements if role.trust else ()
    provider = f"{FEDERATED_PREFIX}arn:aws:iam::{role.account}{PROVIDER_ARN_MARKER}{name}"
    return any(statement.principals and provider in statement.principals.names for statement in statements)


def _warn_of_risky_settings(issuer: issuers.Issuer) -> Iterator[Remark]:
    if issuer.accepts_unverified_email:
        yield Remark(
            "warning: whoever can enter another person's email address at the provider can assume that person's roles",
            ["keep --accept-unverified-email only if nobody but administrators can add accounts or change addresses"],
        )
    elif issuer.subject in issuers.USER_CHOSEN_CLAIMS:
        yield Remark(
            f"warning: people who can change their own {issuer.subject} at the provider can assume the roles of others",
            ["unless the provider prevents that, use --subject-claim sub"],
        )
    if issuer.accepts_access_tokens:
        yield Remark(
            "warning: every application that gets access tokens for these audiences can assume the roles of its users. "
            f"To admit only some, test {issuer.name}:azp or {issuer.name}:client_id in the trust policies"
        )


def _keep_omitted_settings(before: issuers.Issuer, requested: issuers.Issuer, options: IssuerOptions) -> issuers.Issuer:
    """Keep the settings that decide who a token stands for. A reset would admit other people, or bypass a Deny."""
    subject = before.subject if options.subject_claim is None else requested.subject
    return replace(requested, url=options.url or before.url, subject=subject)


def _report_settings(before: issuers.Issuer, requested: issuers.Issuer, after: issuers.Issuer) -> Iterator[Remark]:
    """Name the omitted settings that were kept, and those that have changed."""
    if after.url != requested.url:
        yield Remark(f"kept --url {after.url}")
    if after.subject != requested.subject:
        yield Remark(f"kept --subject-claim {after.subject}")
    if changes := list(_list_changed_settings(before, after)):
        yield Remark(f"changed the settings of {after.name}; repeat every option that should stay:", changes)
    has_lost_keys = not after.is_fetched and not set(before.keys) <= set(after.keys)
    if (changes or has_lost_keys) and after.url == before.url:
        command = format_command("principal", "end-sessions", f"{after.name}|")
        yield Remark(f"sessions from the former keys and settings stay valid; to revoke them, run: {command}")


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


def _read_keys(file: Path, skipped: list[str]) -> tuple[issuers.IssuerKey, ...]:
    text = read_text(file)
    try:
        return issuers.parse_key_set(text.encode(), skipped.append)
    except FormatError as error:
        where = describe_json_error(text) or find_lookalike(text)
        raise ForbiddenError(
            f"{file}{where and ', '}{where}: {error}",
            "use an unmodified copy of the JSON Web Key Set (JWKS) that the issuer publishes",
        ) from None


def _warn_about_affected_roles(before: IdentityStore, after: IdentityStore) -> Iterator[Remark]:
    """Warn about the statements that are ineffective with the changed issuers."""
    changed = tuple(issuer for issuer in after.issuers if issuer not in before.issuers)
    for role in after.identities:
        if role.kind == "role":
            for problem in list_misplaced_claims((*role.policies, role.boundary), changed):
                yield Remark(f"warning: {role.arn}: {problem}")
        known = find_trust_problems(role, before.issuers)
        for problem in find_trust_problems(role, after.issuers):
            if problem not in known:
                yield Remark(f"warning: {role.arn}: {problem}")


def _read_authentication_metrics(data: Path) -> Sequence[Sample]:
    """Return the metrics of the host's authentication service; none if it is not running."""
    layout = production if data.resolve() == production.STATE_DIRECTORY else service_names
    address = layout.format_monitoring_address(service_names.AUTHENTICATION_SERVICE)
    try:
        with chdir(data):  # the absolute path may be too long for a socket
            return asyncio.run(read_report(UnixNetwork(), address)).samples
    except PeerUnavailable:
        return ()


def describe_next_fetch(
    issuer: issuers.Issuer, registered: issuers.Issuers, samples: Sequence[Sample]
) -> Iterator[Remark]:
    """Say when an issuer's keys are fetched. Only a URL without stored keys is fetched at once."""
    result = f"see the result in {format_command('principal', 'issuer', 'list')}"
    has_keys = any(known.keys for known in registered if known.is_fetched and known.url == issuer.url)
    if has_keys:
        remove = format_command("principal", "issuer", "remove", issuer.name)
        yield Remark(
            "this fetched no keys: the stored ones stay valid until a fetch succeeds, "
            f"which is tried every {REFRESH_INTERVAL_SECONDS / 60:.0f} minutes",
            [f"to reject a withdrawn key now, and end the issuer's sessions, repeat this command after: {remove}"],
        )
    if fetch_report.KEY_DOWNLOADS_DISABLED_REPORT in samples:
        yield Remark(f"warning: {fetch_report.explain_how_to_supply_issuer_keys(issuer.url)}")
    elif not samples:
        yield Remark(f"the fetcher requests its keys once Keystead runs with --issuer-host: {result}")
    elif cause := fetch_report.list_issuer_key_download_failures(samples).get(issuer.url):
        yield Remark(f"warning: the last fetch of its keys failed: {cause}")
    elif not has_keys:
        yield Remark(f"the fetcher requests its keys within seconds: {result}")


def remove_issuer(data: Path, name: str) -> Result:
    """Remove an issuer, which invalidates the sessions obtained with its tokens."""
    stored = read_identity_store(data)
    is_known = any(issuer.name == name for issuer in stored.issuers) or evidence.has_had_issuer(data, stored, name)
    change = IdentityChange(data, "issuer-remove")
    with change.lock() as credentials:
        stored = credentials.current
        if any(issuer.name == name for issuer in stored.issuers):
            change.save(credentials, issuers=issuers.remove_issuer(stored.issuers, name))
        elif not is_known:
            raise evidence.build_unknown_error(f"there is no issuer {name}", "principal", "issuer", "list")
        remarks = list(_warn_about_affected_roles(stored, credentials.current))
    verdict = f"removed the issuer {name}" if change.has_changed else f"the issuer {name} is already removed"
    return Result(
        report={"removed": name}, changed=change.has_changed, lines=[verdict], remarks=remarks, status=change.status
    )


def list_issuers(data: Path) -> Result:
    """Return all issuers, after the problems with fetching their keys."""
    stored = read_identity_store(data)
    is_any_fetched = any(issuer.is_fetched for issuer in stored.issuers)
    samples = _read_authentication_metrics(data) if is_any_fetched else ()
    reports = [_build_report(issuer, stored.identities[0].account, samples) for issuer in stored.issuers]
    problems = [f"{report.name}: cannot fetch keys: {report.fetch_error}" for report in reports if report.fetch_error]
    problems += [f"{report.name}: skipped {key}" for report in reports for key in report.skipped_keys]
    table = Table(("issuer", "url", "audiences", "subject", "membership", "keys"), list(map(_build_row, reports)))
    silence = Remark("warning: the authentication service does not respond, so failed fetches of keys are not shown")
    return Result(report=reports, lines=[*problems, table], remarks=[silence] if is_any_fetched and not samples else [])


def _build_row(report: IssuerReport) -> list[str | list[str]]:
    keys = report.keys or ["fetch failed" if report.fetch_error else "not fetched yet"]
    audiences = [*report.audiences, *(["(also access tokens)"] if report.accepts_access_tokens else [])]
    subject = "email (also unverified)" if report.accepts_unverified_email else report.subject_claim
    return [report.name, report.url, audiences, subject, report.membership_claims, keys]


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
