"""``keystead principal``: accounts, users and roles, and their credentials."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli import issuer
from keystead.cli.options import AsJson, Data
from keystead.host.data_directory import DEFAULT_DATA

HOUR: Final = 3_600


class Purpose(StrEnum):
    """What a key encrypts that can be replaced; those of ``core.identities.sealing_keys``, which takes time to load."""

    REGISTER = "register"
    SESSIONS = "sessions"
    BUCKETS = "buckets"
    KEY_STORES = "key-stores"


class RemovableField(StrEnum):
    """A field that ``keystead principal update --remove`` can clear."""

    POLICIES = "policies"
    MANAGED_POLICIES = "managed-policies"
    BOUNDARY = "boundary"
    TAGS = "tags"
    DEFAULT_KEY = "default-key"
    TRUST = "trust"


Name = Annotated[
    str, typer.Argument(help="user/NAME, role/NAME or root in the installation's account, or an ARN in any account.")
]
Policies = Annotated[
    list[Path] | None,
    typer.Option(
        "--policy",
        help="File with an identity policy, JSON; for root, it applies to the whole account. May be repeated.",
    ),
]
Tags = Annotated[list[str] | None, typer.Option("--tag", metavar="KEY=VALUE", help="A tag; may be repeated.")]

app = typer.Typer(name="principal", help="Accounts, users, roles and their credentials.", no_args_is_help=True)
app.add_typer(issuer.app)


@app.command()
def put(  # noqa: PLR0913, options of a command
    name: Name,
    *,
    policy: Policies = None,
    boundary: Annotated[Path | None, typer.Option(help="File with a permissions boundary, JSON.")] = None,
    tag: Tags = None,
    default_key: Annotated[
        str,
        typer.Option(
            metavar="KEY",
            help="Id, alias or ARN of the key for requests that name none; for root, it applies to the whole account.",
        ),
    ] = "",
    trust: Annotated[
        Path | None,
        typer.Option(help="File with a role's trust policy, JSON. Without one, only this host opens sessions of it."),
    ] = None,
    longest: Annotated[
        int, typer.Option(metavar="SECONDS", help="Maximum lifetime of sessions that others obtain of a role.")
    ] = HOUR,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before removing what the options leave out.")] = False,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Create a user, a role or an account's root user, or replace all that is attached to it except access keys.

    Prints what it removes, and asks first on a terminal. To change single fields, use update.
    """
    from keystead.admin.principal import Attachments
    from keystead.admin.principal_update import put_principal

    attachments = Attachments(
        policies=tuple(policy or ()),
        boundary=boundary,
        tags=tuple(tag or ()),
        default_key=default_key,
        trust=trust,
        longest=longest,
    )
    raise typer.Exit(put_principal(data, name, attachments, as_json=as_json, confirmed=yes))


@app.command()
def update(  # noqa: PLR0913, options of a command
    name: Name,
    *,
    policy: Annotated[
        list[Path] | None, typer.Option(help="File with a policy that replaces all inline policies; may be repeated.")
    ] = None,
    add_policy: Annotated[
        list[Path] | None, typer.Option(help="File with a policy to add to the others; may be repeated.")
    ] = None,
    boundary: Annotated[Path | None, typer.Option(help="File with a permissions boundary, JSON.")] = None,
    tag: Annotated[
        list[str] | None, typer.Option(metavar="KEY=VALUE", help="A tag to add or change; may be repeated.")
    ] = None,
    remove_tag: Annotated[
        list[str] | None, typer.Option(metavar="KEY", help="A tag to remove; may be repeated.")
    ] = None,
    default_key: Annotated[
        str | None, typer.Option(metavar="KEY", help="Id, alias or ARN of the key for requests that name none.")
    ] = None,
    trust: Annotated[Path | None, typer.Option(help="File with a role's trust policy, JSON.")] = None,
    longest: Annotated[
        int | None, typer.Option(metavar="SECONDS", help="Maximum lifetime of sessions that others obtain of a role.")
    ] = None,
    remove: Annotated[
        list[RemovableField] | None, typer.Option(help="What to remove, before other options apply; may be repeated.")
    ] = None,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Change what the options name of a user, a role or an account's root user, and keep everything else."""
    from keystead.admin.principal_update import PrincipalUpdate, update_principal

    options = PrincipalUpdate(
        policies=tuple(policy or ()),
        added_policies=tuple(add_policy or ()),
        boundary=boundary,
        tags=tuple(tag or ()),
        removed_tags=tuple(remove_tag or ()),
        default_key=default_key,
        trust=trust,
        longest=longest,
        removed_fields=tuple(remove or ()),
    )
    raise typer.Exit(update_principal(data, name, options, as_json=as_json))


@app.command()
def key(
    name: Name,
    *,
    public: Annotated[
        str,
        typer.Option(metavar="TEXT", help="Register the public half of one that its owner made with keystead signer."),
    ] = "",
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Create an access key for a user or root user, and print it as export lines. The secret is shown only once."""
    from keystead.admin.principal import add_public_half, make_access_key

    if public:
        raise typer.Exit(add_public_half(data, name, public, as_json=as_json))
    raise typer.Exit(make_access_key(data, name, as_json=as_json))


@app.command()
def session(
    name: Name,
    *,
    session_name: Annotated[str, typer.Option("--name", help="Name of the session, for roles.")] = "",
    duration: Annotated[int, typer.Option(metavar="SECONDS", help="Lifetime of the session.")] = HOUR,
    second_factor: Annotated[
        bool, typer.Option("--mfa", help="Declare that the user has just presented a second factor.")
    ] = False,
    policy: Policies = None,
    tag: Tags = None,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Open a session and print temporary credentials; with --json for the credential_process of AWS clients."""
    from keystead.admin.principal import Attachments, SessionOptions, open_session

    options = SessionOptions(
        name=session_name,
        seconds=duration,
        second_factor=second_factor,
        attachments=Attachments(policies=tuple(policy or ()), tags=tuple(tag or ())),
    )
    raise typer.Exit(open_session(data, name, options, as_json=as_json))


@app.command()
def end_sessions(
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME|ORIGIN",
            help="Whose sessions: user/NAME, role/NAME, root or an ARN. Or what they came from: the id of an access "
            "key, or ISSUER|SUBJECT of a web identity; ISSUER| for all of that issuer.",
        ),
    ],
    *,
    before: Annotated[
        str, typer.Option(metavar="TIME", help="Only those that began before, such as 2027-01-31T12:00Z. Default: now.")
    ] = "",
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """End sessions on all hosts, with all that were obtained by them."""
    from keystead.admin.ending_sessions import end_sessions as end

    raise typer.Exit(end(data, name, before, as_json=as_json))


@app.command()
def revoke(
    access_key_id: Annotated[str, typer.Argument(help="The id of a long-term access key.")],
    *,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Delete an access key."""
    from keystead.admin.principal import revoke_access_key

    raise typer.Exit(revoke_access_key(data, access_key_id, as_json=as_json))


@app.command()
def remove(name: Name, *, data: Data = DEFAULT_DATA, as_json: AsJson = False) -> None:
    """Remove a user, a role or an account's root user, with all access keys and sessions."""
    from keystead.admin.principal import remove_principal

    raise typer.Exit(remove_principal(data, name, as_json=as_json))


@app.command("list")
def list_(*, data: Data = DEFAULT_DATA, as_json: AsJson = False) -> None:
    """Show all principals with their access keys, tags and policies."""
    from keystead.admin.principal import list_principals

    raise typer.Exit(list_principals(data, as_json=as_json))


@app.command()
def check(*, data: Data = DEFAULT_DATA, as_json: AsJson = False) -> None:
    """List what no request can match in policies; exit status 6 if there is any.

    Also lists statements that versions before 0.4 evaluated differently. These do not affect the exit status.
    """
    from keystead.admin.principal import check_principals

    raise typer.Exit(check_principals(data, as_json=as_json))


@app.command()
def replace_keys(
    *,
    only: Annotated[
        list[Purpose] | None,
        typer.Option(help="What to replace a key for; may be repeated. By default for all."),
    ] = None,
    end_sessions: Annotated[
        bool, typer.Option("--end-sessions", help="End all sessions, because somebody else may have the former keys.")
    ] = False,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Replace the keys that encrypt principals, sessions, key stores and the records of buckets, on all hosts."""
    from keystead.admin.register_keys import replace_keys

    raise typer.Exit(replace_keys(data, only or (), end_sessions=end_sessions, as_json=as_json))


@app.command()
def reinstate(
    source: Annotated[Path, typer.Argument(help="Data directory with older principals, such as a restored backup.")],
    *,
    data: Data = DEFAULT_DATA,
    as_json: AsJson = False,
) -> None:
    """Go back to older principals on all hosts. Access keys that were revoked since are valid again."""
    from keystead.admin.register_keys import reinstate_register

    raise typer.Exit(reinstate_register(data, source, as_json=as_json))
