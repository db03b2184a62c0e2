"""``keystead principal issuer``: registers the identity providers whose tokens can be used to assume roles."""

from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.console import cell, plain_console, table_of
from keystead.admin.principal import lock_credentials, read_file, read_stored
from keystead.core.identities import issuers
from keystead.core.identities.session_ends import with_ended
from keystead.errors import ForbiddenError, FormatError
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.identifiers import AccountId

_AWS: Final = "sts.amazonaws.com"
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
    if _AWS in options.audiences:
        raise ForbiddenError(
            f"anyone who receives a token for {_AWS} can also use it at AWS",
            "request tokens with your own audience, or accept the risk with --accept-aws-tokens",
        )
    issuer = issuers.Issuer(
        name=name,
        url=options.url or f"https://{name}",
        audiences=(*options.audiences, *([_AWS] if options.accepts_aws_tokens else [])),
        keys=() if options.keys is None else _read_keys(options.keys),
        subject=options.subject_claim,
        is_fetched=options.keys is None,
    )
    with lock_credentials(data, "issuer-put") as credentials:
        stored, now = credentials.stored, HostClock().now()
        is_new = all(one.name != name for one in stored.issuers)
        # If the issuer was removed earlier, its old sessions must not become valid again.
        ended = with_ended(stored.ended, f"{name}|", now, now) if is_new else stored.ended
        credentials.store(replace(stored, issuers=issuers.put_issuer(stored.issuers, issuer), ended=ended))
        account = stored.identities[0].account
    if as_json:
        show_json(_report(issuer, account))
    else:
        show(issuer.arn(account))
    if issuer.is_fetched:
        print_message("its keys are fetched within seconds: see keystead principal issuer list")
    return Exit.DONE


def _read_keys(file: Path) -> tuple[issuers.IssuerKey, ...]:
    try:
        return issuers.read_key_set(read_file(file))
    except FormatError as error:
        raise ForbiddenError(f"{file}: {error}", "save the document that the issuer publishes") from None


def remove_issuer(data: Path, name: str, *, as_json: bool) -> int:
    """Remove an issuer, which invalidates the sessions obtained with its tokens."""
    with lock_credentials(data, "issuer-remove") as credentials:
        stored = credentials.stored
        credentials.store(replace(stored, issuers=issuers.remove_issuer(stored.issuers, name)))
    if as_json:
        show_json({"removed": name})
    return Exit.DONE


def list_issuers(data: Path, *, as_json: bool) -> int:
    """Print all issuers."""
    stored = read_stored(data)
    found = [_report(issuer, stored.identities[0].account) for issuer in stored.issuers]
    if as_json:
        show_json(found)
        return Exit.DONE
    table = table_of("issuer", "url", "audiences", "subject", "keys")
    for one in found:
        keys = cell(one.keys) if one.keys else "not fetched yet"
        table.add_row(one.name, one.url, cell(one.audiences), one.subject_claim, keys)
    plain_console().print(table)
    return Exit.DONE


def _report(issuer: issuers.Issuer, account: AccountId) -> IssuerReport:
    return IssuerReport(
        name=issuer.name,
        arn=issuer.arn(account),
        url=issuer.url,
        audiences=list(issuer.audiences),
        subject_claim=issuer.subject,
        keys=[f"{key.id} ({key.algorithm})" for key in issuer.keys],
        fetched=issuer.is_fetched,
    )
