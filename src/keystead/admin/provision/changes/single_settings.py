"""The commands that write one setting into ``keystead.toml``, and apply it."""

from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply
from keystead.admin.provision.changes.disk_encryption import DESCRIPTION_PLACEHOLDER
from keystead.admin.provision.database.database_password import list_password_users
from keystead.errors import ForbiddenError, UsageError
from keystead.host import cores
from keystead.output.result import Dialog, Remark, Result

_MAX_DESCRIPTION_CHARACTERS: Final = 200


def set_core_count(root: Path, number: int, dialog: Dialog) -> Result:
    """``keystead host cores``; raises OperatorError."""
    with existing_host.lock(root):
        result = apply.change_settings(root, dialog, cores=number)
    usable = cores.resolve_core_count(number)
    front_ends = cores.compute_front_end_count(usable)
    authentication = cores.compute_authentication_service_count(usable)
    return replace(
        result,
        report={"cores": number, "front_ends": front_ends, "authentication_services": authentication},
        lines=[*result.lines, f"front ends: {front_ends}, authentication services: {authentication}"],
    )


def replace_password(root: Path, source: Path, dialog: Dialog) -> Result:
    """``keystead host password``; raises OperatorError."""
    with existing_host.lock(root):
        settings = existing_host.read_settings(root)
        if settings.database is None or settings.has_own_database:
            raise ForbiddenError("this host does not use a database password", "see docs/how-to/postgresql.md")
        services = list_password_users(root, settings)
        result = apply.change_settings(root, dialog, database_password=source.absolute())
    verdict = f"nothing was changed: {source} has the password that {', '.join(services)} already use"
    if result.changed:
        verdict = f"{', '.join(services)} use the password in {source} from their next connection on"
        result = replace(result, remarks=[*result.remarks, Remark("next: the other hosts")])
    return replace(result, report={"roles": services}, lines=[verdict])


def declare_encryption(root: Path, description: str | None, dialog: Dialog, *, withdraws: bool) -> Result:
    """``keystead host declare-encryption``; raises OperatorError."""
    advice = 'say what encrypts the disks, such as "EBS encryption"'
    if withdraws == (description is not None):
        raise UsageError("give either a description or --withdraw", advice)
    text = (description or "").strip()
    if text == DESCRIPTION_PLACEHOLDER:
        raise UsageError(f"{text} is only a placeholder", advice)
    if not withdraws and not (text and text.isprintable() and len(text) <= _MAX_DESCRIPTION_CHARACTERS):
        raise UsageError(f"the description must be one line of 1 to {_MAX_DESCRIPTION_CHARACTERS} characters", advice)
    with existing_host.lock(root):
        result = apply.change_settings(root, dialog, disk_encryption=text)
    verdict = f"declared, not verified: {text}" if text else "no disk encryption is declared"
    return replace(
        result, report={"disk_encryption": text}, lines=[verdict if result.changed else f"{verdict}, as before"]
    )
