"""Lets an operator give up the changes of users that a reverted host has forgotten and cannot read."""

from contextlib import suppress
from pathlib import Path

from keystead.admin.iam.principals import lock_identity_store, open_store_directory
from keystead.core.identities.newer_users import NoticeRecord, read_notice_record, write_notice_record
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.questions import require_yes
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.output.result import Remark, Result


def has_forgotten_users(data: Path) -> bool:
    """Return whether the host authenticates nobody until an operator decides, as far as this user can see."""
    with suppress(OperatorError, OSError), open_store_directory(data) as disk:
        return read_notice_record(disk).is_missing
    return False


def accept_loss_of_users(data: Path, *, yes: bool) -> Result:
    """Declare this host's users the newest ones, so that it authenticates again; raises OperatorError."""
    require_yes("Users that were removed and credentials that were revoked will work again. Accept this?", yes=yes)
    disk = HostDisk(data / AUTHENTICATION_SERVICE)
    with lock_identity_store(data, "accept-loss") as credentials:
        lost = read_notice_record(disk).generation
        # The higher generation also settles the matter for the other hosts, and for later comparisons with the target.
        credentials.replace_keys([SealingKeyPurpose.REGISTER], HostClock().now(), after_version=lost)
        write_notice_record(disk, NoticeRecord(lost))
    step = Remark(
        "next: repeat the lost changes of users, especially those that revoked access",
        [f"no loss of keys was accepted; see what else this host lacks with {format_command('status', data=data)}"],
    )
    verdict = "the loss of the newer users is accepted, and this host authenticates again"
    return Result(report={"accepted": {"users": True}}, changed=True, lines=[verdict], remarks=[step])
