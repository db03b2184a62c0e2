"""``keystead principal issuer``: manages the identity providers whose tokens can be used to assume roles."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import DataOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

IssuerNameArgument = Annotated[
    str, typer.Argument(help="Name of the issuer in trust policies: its URL without https://, or a custom name.")
]

app = typer.Typer(
    name="issuer", help="Manage the identity providers whose tokens can be used to assume roles.", no_args_is_help=True
)


@app.command()
def put(  # noqa: PLR0913, options of a command
    context: typer.Context,
    name: IssuerNameArgument,
    *,
    keys: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="The issuer's public keys, as a JSON Web Key Set.",
            show_default="fetched from the issuer; see keystead up --issuer-host",
        ),
    ] = None,
    audience: Annotated[
        list[str] | None,
        typer.Option(help="Token audience to accept, such as this installation's URL. Can be repeated."),
    ] = None,
    accept_aws_tokens: Annotated[
        bool,
        typer.Option(
            "--accept-aws-tokens",
            help="Also accept tokens for sts.amazonaws.com, although anyone who obtains one can use it at AWS too.",
        ),
    ] = False,
    url: Annotated[
        str, typer.Option(help="Issuer URL (the iss claim) of the tokens.", show_default="unchanged, or https://NAME")
    ] = "",
    subject_claim: Annotated[
        str,
        typer.Option(
            metavar="CLAIM",
            help="Claim that identifies the token's subject. If omitted, an existing issuer keeps its claim.",
        ),
    ] = "sub",
    accept_unverified_email: Annotated[
        bool,
        typer.Option(
            "--accept-unverified-email",
            help="Trust the claim email even if email_verified is false or missing. Anyone who can choose "
            "their address at the provider can then pose as someone else.",
        ),
    ] = False,
    membership_claim: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CLAIM",
            help="Claim that proves membership of your organization, such as groups. Trust policies may then test it "
            "instead of the subject. If strangers use the same issuer, name only its tenant claim. Can be repeated.",
        ),
    ] = None,
    accept_access_tokens: Annotated[
        bool,
        typer.Option(
            "--accept-access-tokens",
            help="Also accept OAuth access tokens, and tokens that were issued to other applications.",
        ),
    ] = False,
    yes: Annotated[
        bool,
        typer.Option("--yes", help="Do not ask if another provider gets the name, or fetched keys replace a file's."),
    ] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Register or replace an issuer, for example with new --keys, and print its ARN for trust policies."""
    from keystead.admin.iam.issuers import IssuerOptions, put_issuer

    source = context.get_parameter_source("subject_claim")
    is_claim_omitted = source is not None and source.name == "DEFAULT"
    options = IssuerOptions(
        keys=keys,
        url=url,
        audiences=tuple(audience or ()),
        accepts_aws_tokens=accept_aws_tokens,
        subject_claim=None if is_claim_omitted else subject_claim,
        membership_claims=tuple(dict.fromkeys(membership_claim or ())),
        accepts_access_tokens=accept_access_tokens,
        accepts_unverified_email=accept_unverified_email,
    )
    return put_issuer(data, name, options, confirmed=yes)


@app.command()
def remove(name: IssuerNameArgument, *, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Remove an issuer, and revoke all sessions that were obtained with its tokens."""
    from keystead.admin.iam.issuers import remove_issuer

    return remove_issuer(data, name)


@app.command("list")
def list_(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """List all issuers."""
    from keystead.admin.iam.issuers import list_issuers

    return list_issuers(data)
