"""``keystead host replace-keys``, and the options that describe an incident, which it shares with ``status``."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.host_admission import AgentKeysOption, KeysOption, SignaturesOption
from keystead.cli.options import RARE_OPTIONS, DataOption
from keystead.host.advice import format_repetition
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.host.terminal import print_message
from keystead.output.result import Result

NotExposedOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME",
        rich_help_panel=RARE_OPTIONS,
        help="A host, module, operator or recovery key that the intruder never had. Can be repeated.",
    ),
]
BackupKeysOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        rich_help_panel=RARE_OPTIONS,
        help="A file of backup keygen, which dates its recovery keys for --exposed-at.",
    ),
]


def replace_keys(
    *,
    exposed_at: Annotated[
        str, typer.Option(metavar="TIME", help="When the intruder's access ended, such as 2027-01-31T12:00Z.")
    ],
    not_exposed: NotExposedOption = None,
    backup_keys: BackupKeysOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: KeysOption = None,
    agent: AgentKeysOption = None,
    signature: SignaturesOption = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before the plan is carried out.")] = False,
) -> Result:
    """After a theft, replace the exposed modules and services' keys of a single host.

    This is step 5 of docs/how-to/incidents.md, for all regions of the host. It adds the successors, restarts the
    services, tests a backup, and only then removes the old keys. Under Compose, it replaces only the services' keys.

    Exits with 6 if something else must happen first. Run it again to continue, also after an interruption.
    """
    from keystead.admin.domain.approval import Approval
    from keystead.admin.provision.key_replacement import command
    from keystead.admin.status.exposure.command import Question, describe_incident
    from keystead.output.printing import TerminalDialog

    approval = Approval(
        keys=tuple(key or ()), agent_keys=tuple(agent or ()), signatures=tuple(signature or ()), yes=yes
    )
    incident = describe_incident(data, Question(exposed_at, not_exposed or [], backup_keys))
    try:
        return command.replace_keys(data, incident, approval, TerminalDialog())
    except KeyboardInterrupt:
        print_message("the replacement was interrupted, so exposed keys may still work", f"run: {format_repetition()}")
        raise
