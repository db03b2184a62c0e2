"""Lets an operator give up the changes of users that a reverted host has forgotten and cannot read."""

from contextlib import suppress
from pathlib import Path

from keystead.admin.iam.principals import lock_identity_store, open_store_directory
from keystead.core.identities.newer_users import NoticeRecord, read_notice_record, write_notice_record
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import OperatorError
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock, HostDisk


def has_forgotten_users(data: Path) -> bool:
    """Return whether the host authenticates nobody until an operator decides, as far as this user can see."""
    with suppress(OperatorError, OSError), open_store_directory(data) as disk:
        return read_notice_record(disk).is_missing
    return False


def give_up_forgotten_users(data: Path) -> None:
    """Declare this host's users the newest ones, so that it authenticates again; raises OperatorError."""
    disk = HostDisk(data / AUTHENTICATION_SERVICE)
    with lock_identity_store(data, "accept-loss") as credentials:
        lost = read_notice_record(disk).generation
        # The higher generation also settles the matter for the other hosts, and for later comparisons with the target.
        credentials.replace_keys([SealingKeyPurpose.REGISTER], HostClock().now(), after_version=lost)
        write_notice_record(disk, NoticeRecord(lost))
