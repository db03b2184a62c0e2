"""``keystead policy``: evaluates policies and grants with the same code as the security modules."""

from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.access import CaBundleOption, ReadAsOption
from keystead.cli.completion import complete_key_name
from keystead.cli.options import RegionOption, resolve_data_directory
from keystead.host.arguments import parse_pairs, parse_unique_pairs
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result

PLACEHOLDER_KEY_ARN: Final = "arn:aws:kms:us-east-1:000000000000:key/00000000-0000-4000-8000-000000000000"

app = typer.Typer(name="policy", help="Evaluate policies and grants.", no_args_is_help=True)


@app.callback()
def _force_subcommand_mode() -> None:
    """Do nothing. Without a callback, Typer would collapse a group that has one command into that command."""


@app.command()
def explain(  # noqa: PLR0913, options of a command
    context: typer.Context,
    policy: Annotated[
        Path | None,
        typer.Argument(
            help="File with a key policy (JSON), which needs no installation.", show_default="the key's own"
        ),
    ] = None,
    *,
    principal: Annotated[
        str, typer.Option(help="Name, ROLE/SESSION or ARN of the caller. With a file, a name needs --data.")
    ],
    action: Annotated[str, typer.Option(help="The action, such as kms:Decrypt.")],
    key: Annotated[
        str,
        typer.Option(
            help="Name, ID or ARN of the key. With a file, a name or ID needs --data.",
            autocompletion=complete_key_name,
            show_default="with a file, a key in account 000000000000",
        ),
    ] = PLACEHOLDER_KEY_ARN,
    role: Annotated[
        str | None, typer.Option(help="ARN of the role, if the caller is a role session. Not needed with --data.")
    ] = None,
    data: Annotated[
        Path | None,
        typer.Option(envvar="KEYSTEAD_DATA", help="Data directory of the principal and the key."),
    ] = None,
    grants: Annotated[
        Path | None, typer.Option(help="File with the key's grants, as printed by aws kms list-grants.")
    ] = None,
    identity_policy: Annotated[
        list[Path] | None, typer.Option(help="A policy in place of the caller's inline policies. Can be repeated.")
    ] = None,
    account_policy: Annotated[
        list[Path] | None, typer.Option(help="A policy in place of those of the caller's account. Can be repeated.")
    ] = None,
    condition: Annotated[
        list[str] | None,
        typer.Option(help="A condition key of the request, NAME=VALUE. Repeat a name to give it several values."),
    ] = None,
    encryption_context: Annotated[
        list[str] | None, typer.Option(help="An entry of the encryption context, NAME=VALUE. Can be repeated.")
    ] = None,
    was_denied: Annotated[
        bool,
        typer.Option(
            "--was-denied",
            help="The options describe the event of a denied request. If they do not explain it, list what else could.",
        ),
    ] = False,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    read_as: ReadAsOption = None,
) -> Result:
    """Explain why a request would be allowed or denied. Exits with 0 if it is allowed, and 3 if it is denied.

    Without a file, run this on the host. It then exits with 6 if the verdict depends on something that is unknown.
    """
    from keystead.admin.iam.explain_policy import ExplainOptions, explain_request

    if policy is None:
        data = resolve_data_directory(context, data or DEFAULT_DATA_DIRECTORY)
    source = context.get_parameter_source("data")
    options = ExplainOptions(
        policy=policy,
        principal=principal,
        role=role,
        data=data,
        must_be_registered=policy is None or source is None or source.name != "ENVIRONMENT",
        action=action,
        key=key,
        is_key_named=key != PLACEHOLDER_KEY_ARN,
        region=region,
        ca_bundle=ca_bundle,
        read_as=read_as,
        grants=grants,
        identity_policies=tuple(identity_policy or ()),
        account_policies=tuple(account_policy or ()),
        conditions=parse_pairs(condition, "--condition"),
        encryption_context=parse_unique_pairs(encryption_context, "--encryption-context"),
        was_denied=was_denied,
    )
    return explain_request(options, TerminalDialog())
