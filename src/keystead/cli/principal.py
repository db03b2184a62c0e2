"""``keystead principal``: manages accounts, users, roles and their credentials."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli import issuer
from keystead.cli.completion import complete_key_name
from keystead.cli.options import DataOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result
from keystead.primitives import presence

DEFAULT_SESSION_SECONDS: Final = 3_600


class KeyPurpose(StrEnum):
    """The purpose of a replaceable key. Duplicates ``SealingKeyPurpose``, whose module is slow to import."""

    REGISTER = "register"
    SESSIONS = "sessions"
    BUCKETS = "buckets"
    KEY_STORES = "key-stores"


class ClearablePrincipalSetting(StrEnum):
    """A field that ``keystead principal update --remove`` can clear."""

    POLICIES = "policies"
    MANAGED_POLICIES = "managed-policies"
    BOUNDARY = "boundary"
    TAGS = "tags"
    DEFAULT_KEY = "default-key"
    TRUST = "trust"


PrincipalNameArgument = Annotated[
    str, typer.Argument(help="user/NAME, role/NAME or root in the installation's account, or an ARN in any account.")
]
PoliciesOption = Annotated[
    list[Path] | None,
    typer.Option(
        "--policy",
        help="File with an identity policy (JSON). For root, it applies to the whole account. Can be repeated.",
    ),
]
TagsOption = Annotated[list[str] | None, typer.Option("--tag", metavar="KEY=VALUE", help="A tag. Can be repeated.")]

app = typer.Typer(name="principal", help="Manage accounts, users, roles and their credentials.", no_args_is_help=True)
app.add_typer(issuer.app)


@app.command()
def put(  # noqa: PLR0913, options of a command
    name: PrincipalNameArgument,
    *,
    policy: PoliciesOption = None,
    boundary: Annotated[Path | None, typer.Option(help="File with a permissions boundary (JSON).")] = None,
    tag: TagsOption = None,
    default_key: Annotated[
        str,
        typer.Option(
            metavar="KEY",
            help="Key (name, ID or ARN) for requests that specify none. For root, it applies to the whole account.",
            autocompletion=complete_key_name,
        ),
    ] = "",
    trust: Annotated[
        Path | None,
        typer.Option(
            help="File with a role's trust policy (JSON). Without one, only this host can create its sessions."
        ),
    ] = None,
    longest: Annotated[
        int, typer.Option(metavar="SECONDS", help="Maximum session duration for callers who assume the role.")
    ] = DEFAULT_SESSION_SECONDS,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before removing anything.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Create a user, role or root user, or replace all of its settings except its access keys.

    Asks before it clears a setting that you omit, or removes a Deny or a boundary. The Deny of the job create stays.
    To change individual settings, use update.
    """
    from keystead.admin.iam.principals import PrincipalAttachments
    from keystead.admin.iam.update_principal import put_principal

    attachments = PrincipalAttachments(
        policies=tuple(policy or ()),
        boundary=boundary,
        tags=tuple(tag or ()),
        default_key=default_key,
        trust=trust,
        max_session_seconds=longest,
    )
    return put_principal(data, name, attachments, confirmed=yes)


@app.command()
def update(  # noqa: PLR0913, options of a command
    name: PrincipalNameArgument,
    *,
    policy: Annotated[
        list[Path] | None, typer.Option(help="File with a policy that replaces all inline policies. Can be repeated.")
    ] = None,
    add_policy: Annotated[
        list[Path] | None, typer.Option(help="File with a policy to add to the others. Can be repeated.")
    ] = None,
    remove_policy: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="An inline policy to remove. Can be repeated.")
    ] = None,
    boundary: Annotated[Path | None, typer.Option(help="File with a permissions boundary (JSON).")] = None,
    tag: Annotated[
        list[str] | None, typer.Option(metavar="KEY=VALUE", help="A tag to add or change. Can be repeated.")
    ] = None,
    remove_tag: Annotated[
        list[str] | None, typer.Option(metavar="KEY", help="A tag to remove. Can be repeated.")
    ] = None,
    default_key: Annotated[
        str | None,
        typer.Option(
            metavar="KEY",
            help="Key (name, ID or ARN) for requests that specify none.",
            autocompletion=complete_key_name,
        ),
    ] = None,
    trust: Annotated[Path | None, typer.Option(help="File with a role's trust policy (JSON).")] = None,
    longest: Annotated[
        int | None, typer.Option(metavar="SECONDS", help="Maximum session duration for callers who assume the role.")
    ] = None,
    remove: Annotated[
        list[ClearablePrincipalSetting] | None,
        typer.Option(help="A setting to remove before the other options apply. Can be repeated."),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before removing a Deny or a boundary.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Change the specified settings of a user, role or root user, and keep all others.

    Asks before it removes or replaces a Deny or a boundary. Only --remove-policy removes the Deny of the job create.
    """
    from keystead.admin.iam.update_principal import PrincipalUpdate, update_principal

    options = PrincipalUpdate(
        policies=tuple(policy or ()),
        added_policies=tuple(add_policy or ()),
        removed_policies=tuple(remove_policy or ()),
        boundary=boundary,
        tags=tuple(tag or ()),
        removed_tags=tuple(remove_tag or ()),
        default_key=default_key,
        trust=trust,
        max_session_seconds=longest,
        removed_fields=tuple(remove or ()),
    )
    return update_principal(data, name, options, confirmed=yes)


@app.command("key")
def create_access_key_for_principal(
    name: PrincipalNameArgument,
    *,
    public: Annotated[
        str,
        typer.Option(
            metavar="TEXT", help="Instead, register the public key that its owner created with keystead signer."
        ),
    ] = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Create an access key for a user or root user, and print it as export lines. The secret is shown only once."""
    from keystead.admin.iam.principals import add_signer_key, create_access_key

    if public:
        return add_signer_key(data, name, public)
    return create_access_key(data, name)


@app.command("session")
def create_temporary_credentials(
    name: PrincipalNameArgument,
    *,
    session_name: Annotated[str, typer.Option("--name", help="Name of the session, for roles.")] = "",
    duration: Annotated[
        int, typer.Option(metavar="SECONDS", help="Lifetime of the session.")
    ] = DEFAULT_SESSION_SECONDS,
    second_factor: Annotated[
        bool, typer.Option("--mfa", help="Declare that the user has just passed multi-factor authentication.")
    ] = False,
    policy: PoliciesOption = None,
    tag: TagsOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Create a session and print its temporary credentials. Use --json for AWS credential_process."""
    from keystead.admin.iam.principals import PrincipalAttachments, TemporaryCredentialsOptions, create_session

    options = TemporaryCredentialsOptions(
        name=session_name,
        seconds=duration,
        second_factor=second_factor,
        attachments=PrincipalAttachments(policies=tuple(policy or ()), tags=tuple(tag or ())),
    )
    return create_session(data, name, options)


@app.command()
def end_sessions(
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME|ORIGIN",
            help="The principal (user/NAME, role/NAME, root or an ARN), or the origin of the sessions: an access key "
            "ID, a web identity's ISSUER|SUBJECT, or ISSUER| for all subjects of an issuer.",
        ),
    ],
    *,
    before: Annotated[
        str,
        typer.Option(
            metavar="TIME", help="Only sessions created before this time, such as 2027-01-31T12:00Z. Default: now."
        ),
    ] = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Revoke temporary credentials on all hosts, including those obtained from them by assuming another role."""
    from keystead.admin.iam import revoke_sessions as revocation

    return revocation.revoke_sessions(data, name, before)


@app.command()
def revoke(
    access_key_id: Annotated[list[str], typer.Argument(help="The IDs of long-term access keys.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Delete access keys, as keystead access revoke does. Every argument is taken for an access key's ID."""
    from keystead.admin.iam.host_lookup import LookupOptions
    from keystead.admin.iam.host_store import HostStore
    from keystead.client.access.key_revocation import revoke_access_keys

    return revoke_access_keys(HostStore(LookupOptions(data=data, region=None, ca_bundle=None)), access_key_id)


@app.command()
def remove(name: PrincipalNameArgument, *, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Remove a user, a role or an account's root user, with all access keys and sessions."""
    from keystead.admin.iam.removal import remove_principal

    return remove_principal(data, name)


@app.command("list")
def list_(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """List all principals with their access keys, tags and policies."""
    from keystead.admin.iam.principals import list_principals

    return list_principals(data)


@app.command()
def show(name: PrincipalNameArgument, *, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Show one principal with its access keys, tags and the text of its policies."""
    from keystead.admin.iam.principals import show_principal

    return show_principal(data, name)


@app.command("check")
def check_policies(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """List the parts of policies that can never match a request. The exit status is 6 if there are any.

    Also lists statements that allow less because they expect a bucket as the encryption context. These do not affect
    the exit status.
    """
    from keystead.admin.iam.principals import check_stored_policies

    return check_stored_policies(data)


@app.command("replace-keys")
def replace_encryption_keys(
    *,
    only: Annotated[
        list[KeyPurpose] | None,
        typer.Option(help="Replace only the key for this purpose. Can be repeated. Default: all keys."),
    ] = None,
    end_sessions: Annotated[
        bool, typer.Option("--end-sessions", help="Also revoke all sessions, because the old keys may be compromised.")
    ] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Replace the keys that encrypt principals, sessions, key stores and bucket records, on all hosts."""
    from keystead.admin.iam.sealing_keys import replace_keys

    return replace_keys(data, only or (), end_sessions=end_sessions)


@app.command("reinstate")
def reinstate_principals(
    source: Annotated[
        Path,
        typer.Argument(help="A removed user/NAME or role/NAME. Or a data directory, such as a restored backup."),
    ],
    *,
    unique_id: Annotated[
        str | None,
        typer.Option(metavar="ID", help="The former unique ID.", show_default="from this host's audit trail"),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before later changes are undone.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Bring back a removed user or role, without its credentials and policies, so that key policies apply again.

    With an older data directory, restore all principals, on all hosts. Credentials revoked since then stay revoked.
    """
    from keystead.admin.iam.removal import reinstate_principal
    from keystead.admin.iam.sealing_keys import restore_identity_store

    name = str(source)
    is_name = name.startswith(("arn:", "user/", "role/")) or "/" not in name
    if unique_id is not None or (is_name and not presence.is_dir(source)):
        return reinstate_principal(data, name, unique_id)
    return restore_identity_store(data, source, yes=yes)
