"""``keystead audit``: what was recorded of each use of a key, and of each session and change of identities."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import AsJson, Data, DirectoryOption, DomainOption
from keystead.host.data_directory import DEFAULT_DATA

Trails = Annotated[
    list[Path] | None,
    typer.Option("--trail", metavar="DIRECTORY", help="Copied parts of one trail; may be repeated."),
]

Archive = Annotated[
    str,
    typer.Option(
        "--archive",
        metavar="DIRECTORY-OR-URL",
        help="Also read the parts in this archive, such as s3://BUCKET/PREFIX.",
    ),
]

Key = Annotated[str, typer.Option(help="Only uses of this key, by id or ARN.")]
Principal = Annotated[
    str,
    typer.Option(
        help="Only this principal: an ARN; user/NAME, role/NAME or root of any account; or ISSUER|SUBJECT of a login."
    ),
]
Operation = Annotated[str, typer.Option(help="Only this operation, such as Decrypt or CreateUser.")]
Since = Annotated[
    str, typer.Option(metavar="TIME", help="Start time: 2026-01-31T12:00 (UTC), or 2h for two hours ago.")
]
Until = Annotated[str, typer.Option(metavar="TIME", help="End time, in the same format.")]

app = typer.Typer(
    name="audit", help="The audit trails: who used keys, made sessions and changed users.", no_args_is_help=True
)


@app.command()
def show(  # noqa: PLR0913, options of a command
    *,
    key: Key = "",
    principal: Principal = "",
    operation: Operation = "",
    request: Annotated[
        str, typer.Option(metavar="ID", help="Only the request with this id, which the client received.")
    ] = "",
    since: Since = "",
    until: Until = "",
    failed: Annotated[bool, typer.Option("--failed", help="Only requests that failed.")] = False,
    trail: Trails = None,
    archive: Archive = "",
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Show who did what with which key, user or role, and the result; with --json as AWS CloudTrail events."""
    from keystead.admin.audit import UseFilter, show_uses

    uses = UseFilter(
        key=key,
        principal=principal,
        operation=operation,
        request=request,
        since=since,
        until=until,
        failed=failed,
    )
    raise typer.Exit(show_uses(data, tuple(trail or ()), archive, uses, as_json=as_json))


@app.command()
def verify(
    *,
    head: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HEAD", help="A head that was printed before and must still be in a trail; may be repeated."
        ),
    ] = None,
    trail: Trails = None,
    archive: Archive = "",
    data: Data = DEFAULT_DATA,
    domain_directory: DirectoryOption = None,
    domain: DomainOption = None,
    as_json: AsJson = False,
) -> None:
    """Verify that nothing in the trails was changed, removed or added; exit status 1 if something was."""
    from keystead.admin.audit import verify_trails
    from keystead.admin.domain.documents import DomainSource

    source = DomainSource(data=data, directory=domain_directory, domain=domain)
    raise typer.Exit(verify_trails(source, tuple(trail or ()), archive, tuple(head or ()), as_json=as_json))


def usage(  # noqa: PLR0913, options of a command
    *,
    key: Key = "",
    principal: Principal = "",
    operation: Operation = "",
    since: Since = "",
    until: Until = "",
    trail: Trails = None,
    archive: Archive = "",
    data: Data = DEFAULT_DATA,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print comma-separated values.")] = False,
    as_json: AsJson = False,
) -> None:
    """Count uses by hour, account, key, operation, and the service that acted for the caller."""
    from keystead.admin.audit import UseFilter
    from keystead.admin.usage import show_usage

    uses = UseFilter(
        key=key, principal=principal, operation=operation, request="", since=since, until=until, failed=False
    )
    raise typer.Exit(show_usage(data, tuple(trail or ()), archive, uses, as_csv=as_csv, as_json=as_json))
