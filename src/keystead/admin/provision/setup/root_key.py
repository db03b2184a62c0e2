"""Gives a production host a root access key that no trial has seen, and hands it over in a private file."""

from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.iam.principals import open_store_directory, translate_store_errors
from keystead.core.identities.principals import add_access_key
from keystead.host import endpoint
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.changes import lock_for_change

DEFAULT_FILE_NAME: Final = "credentials"
_NEW_KEY_MARKER: Final = "root-key-is-new"
"""File in the staging directory. It keeps a repeated command from changing an identity store that is half moved."""


def mark_as_new(incoming: Path) -> None:
    """Record that the root user's access key in the staging directory was made for this host."""
    HostDisk(incoming).write(_NEW_KEY_MARKER, b"")


def is_from_trial(incoming: Path) -> bool:
    """Return whether the staged data has the root user's access key of ``keystead up``, which keeps it in clear."""
    return endpoint.read_credentials(incoming) is not None and not presence.exists(incoming / _NEW_KEY_MARKER)


def replace_trial_keys(incoming: Path, database: str) -> None:
    """Replace the root user's access keys, also in ``database`` unless that is empty; raises OperatorError.

    A trial's keys have been in shells and CI logs, and may be the manual's example. Asymmetric keys stay, because
    Keystead never had their secrets.
    """
    with (
        open_store_directory(incoming) as disk,
        translate_store_errors(),
        open_audit_trail_for_command(incoming, "key") as (trail, event),
        lock_for_change(disk, SystemRandomness(), database, ChangeRecorder(trail, event)) as store,
    ):
        root, *others = store.identities
        without_secrets = replace(root, keys=tuple(key for key in root.keys if key.public))
        new_key = store.generate_access_key("AKIA")
        store.replace_identities(add_access_key((without_secrets, *others), root.arn, new_key, HostClock().now()))
    endpoint.write_credentials(incoming, endpoint.RootCredentials(new_key.id, new_key.secret.decode()))
    mark_as_new(incoming)
    if replaced := ", ".join(key.id for key in root.keys if not key.public):
        print_message(f"the root user gets a new access key in place of the trial's {replaced}")


def format_credentials_file(key: endpoint.RootCredentials) -> bytes:
    """Return an access key as an AWS credentials file."""
    lines = (
        "[default]",
        f"aws_access_key_id = {key.access_key_id}",
        f"aws_secret_access_key = {key.secret_access_key}",
    )
    return "".join(f"{line}\n" for line in lines).encode()


def choose_file(directory: Path, key: endpoint.RootCredentials) -> Path:
    """Return the file for the key if the operator has named none. That of an earlier installation stays as it is."""
    usual = directory / DEFAULT_FILE_NAME
    is_free = not presence.exists(usual) or (
        presence.is_file(usual) and usual.read_bytes() == format_credentials_file(key)
    )
    return usual if is_free else directory / f"{DEFAULT_FILE_NAME}-{key.access_key_id}"


def list_files(directory: Path) -> list[Path]:
    """Return the files in a directory that ``choose_file`` may have chosen; none if this user may not look."""
    try:
        named = [*presence.glob(directory, DEFAULT_FILE_NAME), *presence.glob(directory, f"{DEFAULT_FILE_NAME}-AKIA*")]
        return [file for file in named if presence.is_file(file)]
    except PermissionError:
        return []
