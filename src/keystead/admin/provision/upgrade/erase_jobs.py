"""Rewrites the jobs ``erase`` of 0.12 and earlier, which also shred keys that have a name outside their prefix."""

from collections.abc import Iterator
from pathlib import Path

from keystead.admin.iam.principals import lock_identity_store, read_identity_store
from keystead.client.access.principal_names import format_grant_command
from keystead.core.identities import access_jobs, principals
from keystead.core.identities.principals import Identity
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.data_directory import REGIONS_DIRECTORY
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.terminal import print_message
from keystead.primitives import presence


def limit_erase_jobs(data: Path) -> None:
    """Rewrite these jobs, and name each one that stays as it was."""
    if not presence.is_dir(data / AUTHENTICATION_SERVICE):
        if data.parent.name != REGIONS_DIRECTORY.name:  # an additional region has no principals of its own
            print_message(
                "a job erase from 0.12 or earlier also shreds keys that have a name outside its prefix",
                f"this pod cannot rewrite such jobs; {format_command('status')} names each with its command",
            )
        return
    try:
        erasers = list(filter(access_jobs.list_wide_erase_scopes, read_identity_store(data).identities))
    except (OperatorError, OSError) as error:
        print_message(f"the jobs erase were not examined: {error}", f"see {format_command('status')}")
        return
    for eraser in erasers:
        try:
            _rewrite_jobs(data, eraser.arn)
        except (OperatorError, OSError) as error:
            problem = f"the job erase of {eraser.arn} still shreds keys that have a name outside its prefix"
            print_message(f"warning: {problem}: {error}", *_list_steps(eraser))
        else:
            print_message(f"the job erase of {eraser.arn} now spares keys that have a name outside its prefix")


def _rewrite_jobs(data: Path, arn: str) -> None:
    with lock_identity_store(data, "grant-access") as credentials:
        before = principals.find_identity(credentials.identities, arn)
        wide = access_jobs.list_wide_erase_scopes(before)
        after = access_jobs.replace_access(before, access_jobs.read_access(before), renewed=wide)
        credentials.replace_identities(principals.put_identity(credentials.identities, after))


def _list_steps(eraser: Identity) -> Iterator[str]:
    for scope in access_jobs.list_wide_erase_scopes(eraser):
        yield f"grant it again: {format_grant_command(eraser.arn, scope.resource, access_jobs.ERASE_JOB)}"
