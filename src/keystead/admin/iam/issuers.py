"""``keystead principal issuer``: registers the identity providers whose tokens can be used to assume roles."""

from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_credentials, read_file, read_identity_store
from keystead.admin.output.formatting import create_console, create_table, format_multiline_cell
from keystead.core.identities import issuers
from keystead.core.identities.revocations import add_revocation
from keystead.errors import ForbiddenError, FormatError
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.identifiers import AccountId

_AWS_AUDIENCE: Final = "sts.amazonaws.com"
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
    """Ids of the keys, each with its algorithm."""
    fetched: bool
    """Whether the keys are fetched from the URL."""


class IssuerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead principal issuer put``."""

    keys: Path | None
    """A file with the issuer's public keys; None to fetch them."""
    url: str
    """Empty to use the issuer's name with ``https://``."""
    audiences: tuple[str, ...]
    accepts_aws_tokens: bool
    """Whether to also accept tokens whose audience is AWS STS."""
    subject_claim: str


def put_issuer(data: Path, name: str, options: IssuerOptions, *, as_json: bool) -> int:
    """Register an issuer, or replace it, and print the ARN for trust policies."""
    if _AWS_AUDIENCE in options.audiences:
        raise ForbiddenError(
            f"anyone who receives a token for {_AWS_AUDIENCE} can also use it at AWS",
            "request tokens with your own audience, or accept the risk with --accept-aws-tokens",
        )
    issuer = issuers.Issuer(
        name=name,
        url=options.url or f"https://{name}",
        audiences=(*options.audiences, *([_AWS_AUDIENCE] if options.accepts_aws_tokens else [])),
        keys=() if options.keys is None else _read_keys(options.keys),
        subject=options.subject_claim,
        is_fetched=options.keys is None,
    )
    with lock_credentials(data, "issuer-put") as credentials:
        stored, now = credentials.current, HostClock().now()
        is_new = all(known.name != name for known in stored.issuers)
        # If the issuer was removed earlier, its old sessions must not become valid again.
        ended = add_revocation(stored.ended, f"{name}|", now, now) if is_new else stored.ended
        credentials.store(replace(stored, issuers=issuers.put_issuer(stored.issuers, issuer), ended=ended))
        account = stored.identities[0].account
    if as_json:
        print_json(_build_report(issuer, account))
    else:
        print_lines(issuer.format_arn(account))
    if issuer.is_fetched:
        print_message("its keys are fetched within seconds: see keystead principal issuer list")
    return ExitStatus.DONE


def _read_keys(file: Path) -> tuple[issuers.IssuerKey, ...]:
    try:
        return issuers.parse_key_set(read_file(file))
    except FormatError as error:
        raise ForbiddenError(f"{file}: {error}", "save the document that the issuer publishes") from None


def remove_issuer(data: Path, name: str, *, as_json: bool) -> int:
    """Remove an issuer, which invalidates the sessions obtained with its tokens."""
    with lock_credentials(data, "issuer-remove") as credentials:
        stored = credentials.current
        credentials.store(replace(stored, issuers=issuers.remove_issuer(stored.issuers, name)))
    if as_json:
        print_json({"removed": name})
    return ExitStatus.DONE


def list_issuers(data: Path, *, as_json: bool) -> int:
    """Print all issuers."""
    stored = read_identity_store(data)
    reports = [_build_report(issuer, stored.identities[0].account) for issuer in stored.issuers]
    if as_json:
        print_json(reports)
        return ExitStatus.DONE
    table = create_table("issuer", "url", "audiences", "subject", "keys")
    for report in reports:
        keys = format_multiline_cell(report.keys) if report.keys else "not fetched yet"
        table.add_row(report.name, report.url, format_multiline_cell(report.audiences), report.subject_claim, keys)
    create_console().print(table)
    return ExitStatus.DONE


def _build_report(issuer: issuers.Issuer, account: AccountId) -> IssuerReport:
    return IssuerReport(
        name=issuer.name,
        arn=issuer.format_arn(account),
        url=issuer.url,
        audiences=list(issuer.audiences),
        subject_claim=issuer.subject,
        keys=[f"{key.id} ({key.algorithm})" for key in issuer.keys],
        fetched=issuer.is_fetched,
    )
