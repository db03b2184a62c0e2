"""``keystead access``: gives applications and people access to keys, without handwritten policies."""

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.options import RARE_OPTIONS, DataOption, RegionOption, is_data_option_typed
from keystead.errors import UsageError
from keystead.host.arguments import parse_unique_pairs
from keystead.host.client_options import ConnectionOptions
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result

if TYPE_CHECKING:
    from keystead.client.access.store import AccessStore


class Job(StrEnum):
    """The keys of ``ACTIONS_BY_JOB``, whose module is slow to import."""

    ENCRYPT = "encrypt"
    DECRYPT = "decrypt"
    REENCRYPT = "reencrypt"
    SIGN = "sign"
    VERIFY = "verify"
    GENERATE_MAC = "generate-mac"
    VERIFY_MAC = "verify-mac"
    CREATE = "create"
    ERASE = "erase"
    VIEW = "view"
    ADMIN = "admin"


NameArgument = Annotated[str, typer.Argument(help="user/NAME, role/NAME, or an ARN. A new NAME alone is a user.")]
KeysOption = Annotated[
    list[str] | None,
    typer.Option(
        "--key",
        "-k",
        metavar="KEY",
        help="Name, ID or ARN of a key, or a prefix such as 'tenant/*'. Can be repeated.",
        autocompletion=complete_key_name,
    ),
]
ContextOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME=VALUE",
        help="Only for encryption contexts with this pair. Repeat it to require more.",
        rich_help_panel=RARE_OPTIONS,
    ),
]
CaBundleOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="PEM file with the private certificate authority of this host's certificate.",
        show_default="the host's trust file, or with --iam your profile's",
        rich_help_panel=RARE_OPTIONS,
    ),
]
ReadAsOption = Annotated[
    str | None,
    typer.Option(metavar="NAME", help="Read the key as this user or role.", show_default="its account's root user"),
]
UserArgument = Annotated[str, typer.Argument(help="NAME, user/NAME or the ARN of a user.")]
# Eager, so that it is known when --data looks for a directory.
IamOption = Annotated[
    bool,
    typer.Option(
        "--iam", is_eager=True, help="Work from any computer, through the identity service, as your AWS user."
    ),
]
IamProfileOption = Annotated[str | None, typer.Option(metavar="NAME", help="With --iam, the AWS profile to use.")]

app = typer.Typer(name="access", help="Let applications and people use keys.", no_args_is_help=True)


def _open_store(
    invocation: typer.Context, data: Path, connection: ConnectionOptions, ca_bundle: Path | None, *, iam: bool
) -> AccessStore:
    """Return the store that ``--iam`` selects. Neither one ever stands in for the other."""
    if iam and is_data_option_typed(invocation):
        raise UsageError("--iam and --data each name an installation", "omit one of them")
    if iam:
        from keystead.client.access.iam_store import IamStore

        return IamStore(connection, ca_bundle)
    if connection.profile is not None:
        raise UsageError("--profile needs --iam", "add --iam to act as that profile, or omit --profile on the host")
    from keystead.admin.iam.host_lookup import LookupOptions
    from keystead.admin.iam.host_store import HostStore

    return HostStore(LookupOptions(data=data, region=connection.region, ca_bundle=ca_bundle))


@app.command()
def grant(  # noqa: PLR0913, options of a command
    invocation: typer.Context,
    name: NameArgument,
    *,
    key: KeysOption = None,
    job: Annotated[
        list[Job] | None,
        typer.Option(
            "--job",
            metavar="JOB",
            help="encrypt, decrypt, reencrypt, sign, verify, generate-mac or verify-mac; for a prefix, also create or "
            "erase; or, for all keys, view or admin. Re-encrypting files needs encrypt and decrypt. "
            "Can be repeated.",
            show_default="both jobs that the key is for; with a new profile, those granted before",
        ),
    ] = None,
    context: ContextOption = None,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output",
            "-o",
            metavar="FILE",
            help="If the user has no access key, create one, and write its AWS profile to this file.",
            show_default="NAME.profile",
        ),
    ] = None,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    iam: IamOption = False,
    profile: IamProfileOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Let an application or a person use keys.

    Creates the user or role if needed, and writes a user's first AWS profile. For another, use keystead access issue.
    Warns if other policies keep the jobs from working. For a prefix, view and admin, it assumes the default key policy.
    With --iam, it cannot see permissions boundaries and service control policies.
    Access to a prefix follows the name: it begins when a key gets such a name, and ends when the key loses it.

    Needs the host, --namespace or --iam.

    Example: keystead access grant billing --key orders
    """
    from keystead.client.access.jobs import AccessOptions, grant_access

    options = AccessOptions(keys=tuple(key or ()), jobs=tuple(job or ()))
    pairs = frozenset(parse_unique_pairs(context, "--context").items())
    store = _open_store(invocation, data, ConnectionOptions(profile, region, None), ca_bundle, iam=iam)
    return grant_access(store, name, options, pairs, output)


@app.command("import")
def import_(
    file: Annotated[Path, typer.Argument(help="The file that keystead access grant wrote.")],
    *,
    profile: Annotated[
        str | None, typer.Option(metavar="NAME", help="Name of the new profile.", show_default="the user's name")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Replace an AWS profile with that name.")] = False,
) -> Result:
    """Check a profile, and add it to your AWS configuration. Run this on your own computer."""
    from keystead.client.import_profile import import_profile

    return import_profile(file, profile, force=force)


@app.command("list")
def list_(
    invocation: typer.Context,
    name: Annotated[str | None, typer.Argument(help="Only this user or role.")] = None,
    *,
    key: KeysOption = None,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    iam: IamOption = False,
    profile: IamProfileOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """List what keystead access has granted.

    This omits the root user, roles that a principal can assume, and what key policies and grants allow.

    Example: keystead access list --key orders
    """
    from keystead.client.access.jobs import AccessOptions, list_access

    options = AccessOptions(keys=tuple(key or ()))
    store = _open_store(invocation, data, ConnectionOptions(profile, region, None), ca_bundle, iam=iam)
    return list_access(store, name, options)


@app.command()
def revoke(  # noqa: PLR0913, options of a command
    invocation: typer.Context,
    name: Annotated[list[str], typer.Argument(metavar="NAME|ID...", help="A user or role, or the IDs of access keys.")],
    *,
    key: KeysOption = None,
    job: Annotated[
        list[Job] | None, typer.Option("--job", metavar="JOB", help="Revoke only this job. Can be repeated.")
    ] = None,
    context: ContextOption = None,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    iam: IamOption = False,
    profile: IamProfileOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Revoke someone's access, or a leaked access key.

    A user or role loses all Allows, credentials and sessions. Its Denies and its permissions boundary stay.
    Exits with 6 if it sees access remain, or another host lacks the change.
    With --key, --job or --context, it exits with 0 only if it has shown that the access they name has ended.

    Example: keystead access revoke billing
    """
    from keystead.client.access.jobs import AccessOptions, revoke_access

    options = AccessOptions(keys=tuple(key or ()), jobs=tuple(job or ()))
    pairs = frozenset(parse_unique_pairs(context, "--context").items())
    store = _open_store(invocation, data, ConnectionOptions(profile, region, None), ca_bundle, iam=iam)
    return revoke_access(store, name, options, pairs)


@app.command()
def who(
    key: Annotated[
        str,
        typer.Argument(
            help="Name, ID or ARN of the key, or a prefix such as 'tenant/*'.", autocompletion=complete_key_name
        ),
    ],
    *,
    read_as: ReadAsOption = None,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """List everyone who can use a key, by any policy or grant. Exits with 6 if something could not be read.

    It also says who can assume each listed role, but not who can give themselves access through IAM or on the host.
    """
    from keystead.admin.iam.host_lookup import LookupOptions
    from keystead.admin.iam.who_can import find_key_access

    options = LookupOptions(data=data, region=region, ca_bundle=ca_bundle, read_as=read_as)
    return find_key_access(key, options)


@app.command()
def issue(
    invocation: typer.Context,
    name: UserArgument,
    *,
    output: Annotated[
        Path | None,
        typer.Option("--output", "-o", metavar="FILE", help="File for the profile.", show_default="NAME-DATE.profile"),
    ] = None,
    region: RegionOption = None,
    ca_bundle: CaBundleOption = None,
    iam: IamOption = False,
    profile: IamProfileOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Write a profile with a new access key. The user keeps its permissions and its old access key."""
    from keystead.client.access.profiles import issue_profile

    store = _open_store(invocation, data, ConnectionOptions(profile, region, None), ca_bundle, iam=iam)
    return issue_profile(store, name, output)


@app.command()
def retire(
    invocation: typer.Context,
    name: UserArgument,
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask, even if the access key may be in use.")] = False,
    iam: IamOption = False,
    profile: IamProfileOption = None,
    ca_bundle: CaBundleOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Delete the older of a user's two access keys, or the inactive one."""
    from keystead.client.access.profiles import retire_access_key

    store = _open_store(invocation, data, ConnectionOptions(profile, None, None), ca_bundle, iam=iam)
    return retire_access_key(store, name, TerminalDialog(), confirmed=yes)
