"""``keystead recovery``: manages the offline recovery member, which is used when all other members are lost."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import (
    DEFAULT_REQUEST_LIFETIME,
    DataOption,
    DomainDirectoryOption,
    DomainIdOption,
    ExpiresOption,
    OutputOption,
)
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

MediumArgument = Annotated[Path, typer.Argument(help="The recovery member's directory, for example on a USB drive.")]
PassphraseFileOption = Annotated[
    Path | None, typer.Option(help="File with the member's passphrase. If omitted, you are prompted for it.")
]
ResponseFileOption = Annotated[Path, typer.Option("--output", "-o", help="File to write the member's response to.")]
YesOption = Annotated[
    bool,
    typer.Option("--yes", help="Answer yes if the medium asks whether an earlier recovery, or the original, is gone."),
]

app = typer.Typer(
    name="recovery",
    help="Create and use an offline recovery member, in case all other modules are lost.",
    no_args_is_help=True,
)


@app.command("make")
def make_recovery_member(
    medium: MediumArgument,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    passphrase_file: PassphraseFileOption = None,
    output: ResponseFileOption = Path("recovery.identity"),
) -> Result:
    """Create a recovery member: an offline, passphrase-protected security module. Writes its public keys to a file."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.recovery.commands import RecoveryMemberFiles, create_offline_recovery_member

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return create_offline_recovery_member(RecoveryMemberFiles(medium, passphrase_file), source, output)


@app.command("offer")
def propose_sealing_key(
    medium: MediumArgument,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    passphrase_file: PassphraseFileOption = None,
    output: ResponseFileOption = Path("recovery.offer"),
    yes: YesOption = False,
) -> Result:
    """Propose a new public key for the recovery member. Run this after drop-domain-key, to replace the old key."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.recovery.commands import RecoveryMemberFiles, write_offer

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return write_offer(RecoveryMemberFiles(medium, passphrase_file, yes), source, output)


@app.command("attest")
def destroy_old_sealing_keys(
    medium: MediumArgument,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    passphrase_file: PassphraseFileOption = None,
    output: ResponseFileOption = Path("recovery.destruction"),
    yes: YesOption = False,
) -> Result:
    """Destroy the recovery member's old sealing keys, and write a signed confirmation.

    Sealing keys decrypt domain keys. If the member was removed from the domain, its current one is destroyed too.
    """
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.recovery.commands import RecoveryMemberFiles, write_destruction_confirmation

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return write_destruction_confirmation(RecoveryMemberFiles(medium, passphrase_file, yes), source, output)


@app.command()
def begin(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    member: Annotated[
        str | None,
        typer.Option(help="The recovery member, if the domain has several.", show_default="the only one"),
    ] = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
) -> Result:
    """Create new security modules in a restored data directory, and write a request to add them to the domain."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.recovery.commands import begin_recovery

    options = RequestOptions.from_arguments(output, expires, None)
    return begin_recovery(data, member, options)


@app.command("finish")
def transfer_domain_keys(
    approved: Annotated[Path, typer.Argument(help="The approved request from keystead operator gather.")],
    medium: MediumArgument,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    passphrase_file: PassphraseFileOption = None,
    yes: YesOption = False,
) -> Result:
    """Transfer the domain keys from the offline recovery member to the new modules. Then run 'keystead up'."""
    from keystead.admin.recovery.commands import RecoveryMemberFiles, finish_recovery

    return finish_recovery(data, approved, RecoveryMemberFiles(medium, passphrase_file, yes))
