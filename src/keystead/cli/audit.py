"""``keystead audit``: shows and verifies the audit trails of key use, sessions and identity changes."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.options import (
    RARE_OPTIONS,
    DataOption,
    DomainDirectoryOption,
    DomainIdOption,
    JsonOption,
    is_data_directory_named,
)
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

TrailsOption = Annotated[
    list[Path] | None,
    typer.Option(
        "--trail",
        metavar="DIRECTORY",
        help="Directory with a copy of a data directory's audit trails, or of one trail, such as module-1/audit. "
        "Can be repeated.",
        rich_help_panel=RARE_OPTIONS,
    ),
]

ArchiveOption = Annotated[
    str,
    typer.Option(
        "--archive",
        metavar="DIRECTORY-OR-URL",
        help="Also read the audit files in this archive, such as s3://BUCKET/PREFIX.",
        rich_help_panel=RARE_OPTIONS,
    ),
]

KeyFilterOption = Annotated[
    str, typer.Option(help="Only requests for this key (name, ID or ARN).", autocompletion=complete_key_name)
]
PrincipalFilterOption = Annotated[
    str,
    typer.Option(help="Only this principal: NAME, user/NAME, role/NAME, root, an ARN, or a login's ISSUER|SUBJECT."),
]
OperationFilterOption = Annotated[str, typer.Option(help="Only this operation, such as Decrypt or CreateUser.")]
SinceOption = Annotated[
    str, typer.Option(metavar="TIME", help="Start time: 2026-01-31T12:00 (UTC), or how long ago: 10min, 2h or 7d.")
]
UntilOption = Annotated[str, typer.Option(metavar="TIME", help="End time, in the same format.")]

app = typer.Typer(
    name="audit",
    help="Show and verify the audit trails of key use, sessions and identity changes.",
    no_args_is_help=True,
)


@app.command()
def show(  # noqa: PLR0913, options of a command
    *,
    key: KeyFilterOption = "",
    principal: PrincipalFilterOption = "",
    access_key: Annotated[
        str | None,
        typer.Option(
            metavar="ID", help="Only this access key, and the sessions obtained with it, in all regions of the host."
        ),
    ] = None,
    operation: OperationFilterOption = "",
    request: Annotated[
        str,
        typer.Option(
            metavar="ID", help="Only the request with this ID, as returned to the client.", rich_help_panel=RARE_OPTIONS
        ),
    ] = "",
    since: SinceOption = "",
    until: UntilOption = "",
    failed: Annotated[bool, typer.Option("--failed", help="Only requests that failed.")] = False,
    trail: TrailsOption = None,
    archive: ArchiveOption = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    as_json: JsonOption = False,
) -> Result | None:
    """Show who did what with which key, user or role.

    A terminal shows current names and the access key. Pipes and files get ARNs, and --json AWS CloudTrail events.

    A change of a key shows NotStored: if the database refused it, and MaybeStored: if storing it was not confirmed.

    Successful IAM and STS reads, and S3 requests that use no key, are not in audit trails.

    Example: keystead audit show --key orders --since 2h
    """
    from keystead.admin.audit.trails import AuditFilterOptions, show_audit_records

    filter_options = AuditFilterOptions(
        key=key,
        principal=principal,
        operation=operation,
        request=request,
        since=since,
        until=until,
        failed=failed,
        access_key=access_key,
    )
    return show_audit_records(data, tuple(trail or ()), archive, filter_options, as_json=as_json)


@app.command()
def verify(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    head: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HEAD", help="A head digest from an earlier run that a trail must still contain. Can be repeated."
        ),
    ] = None,
    acknowledge: Annotated[
        bool,
        typer.Option("--acknowledge", help="Accept the breaks that exist now. They stay listed, but fail no check."),
    ] = False,
    accept_break: Annotated[
        list[str] | None,
        typer.Option(
            metavar="TRAIL:FILES", help="Accept a break that the report names, for this run. Can be repeated."
        ),
    ] = None,
    allow_missing_start: Annotated[
        bool, typer.Option("--allow-missing-start", help="Accept an archive or a copy whose oldest files were pruned.")
    ] = False,
    trail: TrailsOption = None,
    archive: ArchiveOption = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
) -> Result:
    """Verify that no audit record was changed, removed or inserted, and in which period. Exits with 1 if one was.

    Exits with 6 if something could not be verified, such as the signers of a copy.

    Other hosts and regions have their own trails. Without --head, a lost end can go unnoticed.

    To give an auditor a copy to verify, see docs/how-to/audit-trail.md#copy-the-audit-files-yourself.
    """
    from keystead.admin.audit.trails import verify_trails
    from keystead.admin.domain.documents import DomainDocumentLocation

    source = DomainDocumentLocation(
        data=data, directory=domain_directory, domain=domain, is_data_named=is_data_directory_named(context)
    )
    return verify_trails(
        source,
        tuple(trail or ()),
        archive,
        tuple(head or ()),
        acknowledge=acknowledge,
        allow_missing_start=allow_missing_start,
        accepted_breaks=accept_break or (),
    )


def count_requests(  # noqa: PLR0913, options of a command
    *,
    key: KeyFilterOption = "",
    principal: PrincipalFilterOption = "",
    operation: OperationFilterOption = "",
    since: SinceOption = "",
    until: UntilOption = "",
    trail: TrailsOption = None,
    archive: ArchiveOption = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print comma-separated values.")] = False,
    as_json: JsonOption = False,
) -> Result:
    """Count requests by hour, account, key, operation, and the service that acted for the caller."""
    from keystead.admin.audit.trails import AuditFilterOptions
    from keystead.admin.audit.usage import show_request_counts

    filter_options = AuditFilterOptions(
        key=key, principal=principal, operation=operation, request="", since=since, until=until, failed=False
    )
    return show_request_counts(data, tuple(trail or ()), archive, filter_options, as_csv=as_csv, as_json=as_json)
