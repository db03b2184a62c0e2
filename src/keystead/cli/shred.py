"""``keystead shred``: receipts for shredded keys."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from keystead.cli.host_admission import AgentKeysOption, KeysOption, RemoteCommandOption, SignaturesOption, SshOption
from keystead.cli.options import (
    RARE_OPTIONS,
    DataOption,
    DomainDirectoryOption,
    DomainIdOption,
    NewDataOption,
    is_data_option_typed,
    resolve_data_directory,
)
from keystead.cli.rotation import OptionalViaOption, choose_host
from keystead.errors import NotFoundError, UsageError
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result
from keystead.primitives import presence

if TYPE_CHECKING:
    from keystead.admin.domain.documents import DomainDocumentLocation

_FORMAT_WITH_HISTORY: Final = 2

app = typer.Typer(name="shred", help="Make erasures final, and verify their receipts.", no_args_is_help=True)


@app.command()
def finish(  # noqa: PLR0913, options of a command
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: KeysOption = None,
    agent: AgentKeysOption = None,
    signature: SignaturesOption = None,
    via: OptionalViaOption = None,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    output: Annotated[
        Path, typer.Option("--output", "-o", metavar="DIRECTORY", help="Directory for the receipts.")
    ] = Path("receipts"),
    retired_keys: Annotated[
        bool,
        typer.Option(
            "--retired-keys",
            help="Drop the retired domain keys even if no erasure is pending.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    no_wait: Annotated[
        bool, typer.Option("--no-wait", help="Exit instead of waiting for the rotation.", rich_help_panel=RARE_OPTIONS)
    ] = False,
) -> Result:
    """Make all erasures final, and write their receipts.

    Lists what will be destroyed, and asks. Then rotates the domain key, backs up, and drops the old domain key.
    Covers all regions of the host, unless --data names an additional one.

    The drop waits until the old domain key has been out of use for an hour. A quorum can change that time with
    keystead domain request change-parameters --retirement DURATION.

    Exits with 6 if something else must happen first. Run it again to continue.

    Example: keystead shred finish
    """
    from keystead.admin.cluster.kubectl import get_selected_cluster
    from keystead.admin.domain.approval import Approval
    from keystead.admin.erasure import command, drop
    from keystead.admin.provision.admission import remote_erasure
    from keystead.output.printing import TerminalDialog

    approval = Approval(
        keys=tuple(key or ()), agent_keys=tuple(agent or ()), signatures=tuple(signature or ()), yes=yes
    )
    host = choose_host(data, via, ssh, remote_command)
    options = drop.Options(wait=not no_wait, retired_keys=retired_keys, is_confirmed=yes)
    if cluster := get_selected_cluster():
        return remote_erasure.finish_erasures_in_pod(cluster, approval, output, options, TerminalDialog())
    if isinstance(host, Path):
        return command.finish_erasures(host, approval, output, options, TerminalDialog())
    return remote_erasure.finish_erasures(host, approval, output, options, TerminalDialog())


@app.command("receipt")
def write_receipt(
    key_id: Annotated[str, typer.Argument(help="ID or ARN of the shredded key. Shredding has removed its names.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: Annotated[Path | None, typer.Option(help="Key file of the operator or coordinator who asks for it.")] = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File for the receipt. Default: KEY_ID.receipt.")
    ] = None,
) -> Result:
    """Create a signed receipt for a shredded key. This works only after the key's old domain key has been destroyed."""
    from keystead.admin.domain.shred_receipts import create_receipt

    return create_receipt(data, key_id, key, output)


@app.command()
def verify(  # noqa: PLR0913, options of a command
    context: typer.Context,
    receipt: Annotated[Path, typer.Argument(help="A receipt from keystead shred finish, or a statement.")],
    *,
    statement: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Write a statement that a customer can read and verify. All active modules sign it.",
        ),
    ] = None,
    statement_format: Annotated[
        int | None,
        typer.Option(
            "--format",
            metavar="NUMBER",
            min=2,
            max=3,
            help="Format of the statement. 2 is for auditors, and discloses the domain's whole history.",
            show_default="3",
        ),
    ] = None,
    note: Annotated[
        list[str] | None,
        typer.Option(metavar="TEXT", help="Add this line to the statement, marked as unverified. Can be repeated."),
    ] = None,
    last_copy_gone: Annotated[
        bool,
        typer.Option(
            "--last-copy-gone",
            help="Claim in the statement that no backup or disk copy holds the key. Refused if a known backup may.",
        ),
    ] = False,
    fingerprint: Annotated[
        str | None,
        typer.Option(metavar="VALUE", help="Verify a statement against this value, which the operator has published."),
    ] = None,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
) -> Result:
    """Verify a receipt against the domain's public documents. Keystead does not need to be running.

    A statement needs only --fingerprint, or in formats 1 and 2 only --domain. Writing format 3 needs the modules.

    With a data directory, also checks that the key's record has no key material again.
    """
    from keystead.client.receipts import is_statement_file, verify_offline

    _check_statement_options(statement, statement_format, has_notes=bool(note), last_copy_gone=last_copy_gone)
    if not presence.exists(receipt):
        raise NotFoundError(f"cannot read {receipt}: there is no such file", "check the path")
    needs_installation = statement or domain_directory or is_data_option_typed(context)
    if not needs_installation and is_statement_file(receipt):
        return verify_offline(receipt, domain, fingerprint)
    if fingerprint is not None:
        raise UsageError(
            "--fingerprint verifies only a statement, and without an installation",
            "give a statement and no other option but --domain or --json; or omit --fingerprint",
        )
    if sys.platform != "linux":
        raise UsageError(
            "this command needs Linux for anything but a statement with --fingerprint or --domain",
            "ask the operators for a statement; see docs/how-to/prove-an-erasure.md",
        )
    from keystead.admin.domain.documents import DomainDocumentLocation

    data = resolve_data_directory(context, data)
    if not (needs_installation or presence.exists(data)):
        raise NotFoundError(
            f"{receipt} is not a statement, and there is no Keystead installation in {data}",
            "ask the operators for a statement; a receipt needs --data, or --domain-directory and --domain",
        )
    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    if statement is not None and statement_format != _FORMAT_WITH_HISTORY:
        from keystead.admin.erasure.verification import write_short_statement

        return write_short_statement(source, receipt, statement, tuple(note or ()), is_last_copy_gone=last_copy_gone)
    return _verify_with_history(source, receipt, statement, note or ())


def _check_statement_options(
    statement: Path | None, statement_format: int | None, *, has_notes: bool, last_copy_gone: bool
) -> None:
    if (has_notes or statement_format or last_copy_gone) and statement is None:
        raise UsageError("--note, --format and --last-copy-gone need --statement", "add --statement FILE")
    if last_copy_gone and statement_format == _FORMAT_WITH_HISTORY:
        raise UsageError("format 2 cannot say that the last copy is gone", "omit --format or --last-copy-gone")


def _verify_with_history(
    source: DomainDocumentLocation, file: Path, statement: Path | None, notes: Sequence[str]
) -> Result:
    from keystead.admin.domain.shred_receipts import verify_receipt, verify_short_statement
    from keystead.admin.erasure.claims import find_claims
    from keystead.admin.erasure.verification import find_record_reader
    from keystead.client.receipts import is_short_statement_file

    reader = find_record_reader()
    if statement is None and is_short_statement_file(file):
        return verify_short_statement(source, file, reader)
    return verify_receipt(source, file, statement=statement, notes=notes, find_claims=find_claims, fetch_record=reader)
