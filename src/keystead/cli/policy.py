"""``keystead policy``: evaluates policies and grants with the same code as the security modules."""

from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.options import JsonOption

PLACEHOLDER_KEY_ARN: Final = "arn:aws:kms:us-east-1:000000000000:key/00000000-0000-4000-8000-000000000000"

app = typer.Typer(name="policy", help="Evaluate policies and grants.", no_args_is_help=True)


@app.callback()
def _force_subcommand_mode() -> None:
    """Do nothing. Without a callback, Typer would collapse a group that has one command into that command."""


@app.command()
def explain(  # noqa: PLR0913, options of a command
    context: typer.Context,
    policy: Annotated[Path, typer.Argument(help="File with the key policy (JSON).")],
    *,
    principal: Annotated[
        str, typer.Option(help="ARN of the caller, or with --data its registered name or ROLE/SESSION.")
    ],
    action: Annotated[str, typer.Option(help="The action, such as kms:Decrypt.")],
    key: Annotated[
        str,
        typer.Option(
            help="ARN of the key, or with --data its name or ID.", show_default="a key in account 000000000000"
        ),
    ] = PLACEHOLDER_KEY_ARN,
    role: Annotated[
        str | None, typer.Option(help="ARN of the role, if the caller is a role session. Not needed with --data.")
    ] = None,
    data: Annotated[
        Path | None,
        typer.Option(
            envvar="KEYSTEAD_DATA", help="Data directory from which to load the principal's policies and tags."
        ),
    ] = None,
    grants: Annotated[
        Path | None, typer.Option(help="File with the key's grants, as printed by aws kms list-grants.")
    ] = None,
    identity_policy: Annotated[
        list[Path] | None, typer.Option(help="An identity policy of the caller. Can be repeated.")
    ] = None,
    account_policy: Annotated[
        list[Path] | None, typer.Option(help="A policy on the caller's account. Can be repeated.")
    ] = None,
    condition: Annotated[
        list[str] | None, typer.Option(help="A condition key of the request, NAME=VALUE. Can be repeated.")
    ] = None,
    encryption_context: Annotated[
        list[str] | None, typer.Option(help="An entry of the encryption context, NAME=VALUE. Can be repeated.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Explain why a request would be allowed or denied. Exits with 0 if it is allowed, and 3 if it is denied."""
    from keystead.admin.iam.explain_policy import ExplainOptions, explain_request

    source = context.get_parameter_source("data")
    options = ExplainOptions(
        policy=policy,
        principal=principal,
        role=role,
        data=data,
        must_be_registered=source is None or source.name != "ENVIRONMENT",
        action=action,
        key=key,
        grants=grants,
        identity_policies=tuple(identity_policy or ()),
        account_policies=tuple(account_policy or ()),
        conditions=tuple(condition or ()),
        encryption_context=tuple(encryption_context or ()),
        as_json=as_json,
    )
    raise typer.Exit(explain_request(options))
