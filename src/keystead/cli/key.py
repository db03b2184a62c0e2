"""``keystead key``: creates and manages KMS keys, as an ordinary client."""

from collections.abc import Collection
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.connection_options import add_connection_options
from keystead.cli.options import RARE_OPTIONS, JsonOption
from keystead.errors import UsageError
from keystead.host.arguments import parse_choice, parse_past_time, parse_unique_pairs
from keystead.host.client_options import ConnectionOptions
from keystead.output.result import Result


class ActionNeedingExplicitAllow(StrEnum):
    """An action that the default key policy does not allow."""

    SHRED = "shred"
    SUSPEND = "suspend"


class MaterialEncoding(StrEnum):
    """How a file holds a symmetric or HMAC key."""

    RAW = "raw"
    HEX = "hex"
    BASE64 = "base64"


DescriptionOption = Annotated[str | None, typer.Option(metavar="TEXT", help="What the key is for.")]
TagOption = Annotated[list[str] | None, typer.Option(metavar="KEY=VALUE", help="A tag. Can be repeated.")]
UsageOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="Key usage, such as SIGN_VERIFY. Not needed if the spec has only one.",
        show_default="ENCRYPT_DECRYPT",
    ),
]
PolicyOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="File with the key policy (JSON).",
        show_default="kms:* for the account",
        rich_help_panel=RARE_OPTIONS,
    ),
]
KeyArgument = Annotated[str, typer.Argument(help="Name, ID or ARN of the key.", autocompletion=complete_key_name)]
YesOption = Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")]

app = typer.Typer(
    name="key", help="Create, import, list, rotate, suspend, delete and shred keys.", no_args_is_help=True
)


@app.command()
@add_connection_options
def create(  # noqa: PLR0913 - one for each option
    name: Annotated[str, typer.Argument(help="Name of the key, which becomes the alias alias/NAME.")],
    *,
    description: DescriptionOption = None,
    tag: TagOption = None,
    spec: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Key spec, such as ECC_NIST_P256.", show_default="SYMMETRIC_DEFAULT"),
    ] = None,
    usage: UsageOption = None,
    if_missing: Annotated[
        bool, typer.Option("--if-missing", help="Succeed if the key exists, is enabled, and has this kind and policy.")
    ] = False,
    policy: PolicyOption = None,
    yes: Annotated[
        bool, typer.Option("--yes", help="Accept a --policy that risks a lockout.", rich_help_panel=RARE_OPTIONS)
    ] = False,
    connection: ConnectionOptions,
) -> Result:
    """Create a key, and print its ARN.

    Fails if the name is in use, so that nobody inherits the key of somebody else.

    Example: keystead key create orders --tag team=shop
    """
    from keystead.client.key_changes import CreateKeyOptions, create_key, read_policy_file

    spec, usage = _parse_kind(spec, usage)
    key = CreateKeyOptions(
        name=name,
        description=description,
        spec=spec,
        usage=usage,
        tags=parse_unique_pairs(tag, "--tag"),
        policy=None if policy is None else read_policy_file(policy),
    )
    return create_key(connection, key, yes=yes, if_missing=if_missing)


def _parse_kind(spec: str | None, usage: str | None) -> tuple[str | None, str | None]:
    from keystead.core.keys.specs import ALGORITHMS

    spec = None if spec is None else parse_choice(spec, ALGORITHMS, "--spec")
    usages = ALGORITHMS[spec] if spec else [name for names in ALGORITHMS.values() for name in names]
    return spec, None if usage is None else parse_choice(usage, usages, f"--usage of {spec}" if spec else "--usage")


@app.command("import")
@add_connection_options
def import_(  # noqa: PLR0913 - one for each option
    name: Annotated[
        str,
        typer.Argument(
            help="Name of the new key, or an existing key that is pending import.", autocompletion=complete_key_name
        ),
    ],
    file: Annotated[
        Path, typer.Argument(help="A private key (PEM, DER, OpenSSH, PKCS #12), or a symmetric or HMAC key.")
    ],
    *,
    description: DescriptionOption = None,
    tag: TagOption = None,
    spec: Annotated[str | None, typer.Option(metavar="NAME", help="Key spec. Only needed for HMAC keys.")] = None,
    usage: UsageOption = None,
    encoding: Annotated[MaterialEncoding | None, typer.Option(help="Only needed if a text file is ambiguous.")] = None,
    rotate: Annotated[
        bool, typer.Option("--rotate", help="Rotate an imported symmetric key to this material.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Accept a key that is not random, or a risky --policy.")] = False,
    policy: PolicyOption = None,
    connection: ConnectionOptions,
) -> Result:
    """Import your own key material, which is wrapped on this computer, and print the key's ARN."""
    from keystead.client.key_changes import CreateKeyOptions, read_policy_file
    from keystead.client.key_import import import_key, rotate_to_material

    if rotate:
        if any((description, tag, spec, usage, policy)):
            raise UsageError("with --rotate, the options for a new key do not apply", "omit them")
        return rotate_to_material(connection, name, file, encoding, yes=yes)
    tags = parse_unique_pairs(tag, "--tag")
    spec, usage = _parse_kind(spec, usage)
    text = None if policy is None else read_policy_file(policy)
    key = CreateKeyOptions(name=name, description=description, spec=spec, usage=usage, tags=tags, policy=text)
    return import_key(connection, key, file, encoding, yes=yes)


@app.command("list")
@add_connection_options
def list_(
    words: Annotated[
        list[str] | None, typer.Argument(help="Only keys with all these words in their names, IDs or tags.")
    ] = None,
    *,
    unused: Annotated[
        int | None,
        typer.Option(
            metavar="DAYS",
            min=0,
            help="Only keys that are this old, and were not used for this long.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    overdue: Annotated[
        int | None,
        typer.Option(
            metavar="DAYS",
            min=0,
            max=36_500,
            help="Only keys that were not rotated for this long, or have missed an automatic rotation.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    connection: ConnectionOptions,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print all fields for a spreadsheet.")] = False,
    bom: Annotated[
        bool,
        typer.Option("--bom", help="Start the CSV with a byte-order mark, for Excel.", rich_help_panel=RARE_OPTIONS),
    ] = False,
    as_json: JsonOption = False,
) -> Result:
    """List the keys of your account.

    Requires the permission keystead:SearchKeys.

    Example: keystead key list team=shop
    """
    from keystead.client.key_list import KeyFilter, list_keys

    if as_csv and as_json:
        raise UsageError("--csv and --json cannot be used together", "pass only one of them")
    if bom and not as_csv:
        raise UsageError("--bom applies only to CSV", "add --csv")
    wanted = KeyFilter(words or (), unused, overdue)
    output: Final = "json" if as_json else "csv" if as_csv else "table"
    return list_keys(connection, wanted, output, with_byte_order_mark=bom)


@app.command()
@add_connection_options
def show(key: KeyArgument, *, connection: ConnectionOptions) -> Result:
    """Show a key's state, names, tags and rotations."""
    from keystead.client.key_reports import show_key

    return show_key(connection, key)


@app.command("tag")
@add_connection_options
def change_tags(
    key: KeyArgument,
    tags: Annotated[list[str] | None, typer.Argument(metavar="[NAME=VALUE]...", help="Tags to add or change.")] = None,
    *,
    remove: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Remove this tag. Can be repeated.")] = None,
    yes: YesOption = False,
    connection: ConnectionOptions,
) -> Result:
    """Add and remove tags. Asks first if that may lock everybody out of the key's policy."""
    from keystead.client.key_labels import change_labels, plan_tags

    added, removed = parse_unique_pairs(tags, "the tags"), remove or []
    _check_label_arguments(added, removed)
    return change_labels(connection, key, partial(plan_tags, added, removed), confirmed=yes)


@app.command("name")
@add_connection_options
def change_names(
    key: KeyArgument,
    names: Annotated[list[str] | None, typer.Argument(help="Names to add.")] = None,
    *,
    remove: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Remove this name. Can be repeated.")] = None,
    yes: YesOption = False,
    connection: ConnectionOptions,
) -> Result:
    """Add and remove names (aliases). Asks first if that may lock everybody out of the key's policy."""
    from keystead.client.key_labels import change_labels, plan_names

    added = [name.removeprefix("alias/") for name in names or ()]
    removed = [name.removeprefix("alias/") for name in remove or ()]
    _check_label_arguments(added, removed)
    return change_labels(connection, key, partial(plan_names, added, removed), confirmed=yes)


def _check_label_arguments(added: Collection[str], removed: Collection[str]) -> None:
    if not (added or removed):
        raise UsageError("no change was specified", "write what to add after the key, or use --remove NAME")
    if both := set(added) & set(removed):
        raise UsageError(f"{min(both)} would be both added and removed", "omit one of the two")


@app.command("who")
@add_connection_options
def show_who_used_key(
    key: KeyArgument,
    *,
    since: Annotated[
        str,
        typer.Option(
            metavar="TIME", help="How long ago, such as 12h, or a time in UTC, such as 2027-01-31 or yesterday."
        ),
    ] = "30d",
    until: Annotated[str | None, typer.Option(metavar="TIME", help="End of the period.", show_default="now")] = None,
    operation: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Only this operation, such as Decrypt, and its batches. Can be repeated."),
    ] = None,
    connection: ConnectionOptions,
) -> Result:
    """Show who has used a key. Exits with 6 if callers may be missing. Requires keystead:LookupEvents."""
    from keystead.client.key_callers import CallersQuery, list_callers

    return list_callers(connection, CallersQuery(key, since, until, operation or ()))


@app.command()
@add_connection_options
def rotate(
    key: Annotated[
        list[str] | None, typer.Argument(help="Names, IDs or ARNs of the keys.", autocompletion=complete_key_name)
    ] = None,
    *,
    all_keys: Annotated[bool, typer.Option("--all", help="Rotate all keys of your account in this region.")] = False,
    unless_rotated_since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Skip keys that were created or rotated since then: 2027-01-31T12:00Z.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    every: Annotated[
        int | None,
        typer.Option(metavar="DAYS", min=90, max=2560, help="Instead of now, rotate automatically with this period."),
    ] = None,
    never: Annotated[
        bool, typer.Option("--never", help="Instead, turn automatic rotation off.", rich_help_panel=RARE_OPTIONS)
    ] = False,
    connection: ConnectionOptions,
) -> Result:
    """Give keys new material. Older data still decrypts.

    With several keys, it goes on after a key that it cannot rotate, names those keys, and exits with 6.
    If a name is unknown, it rotates no key. --all skips keys that are pending deletion, or whose kind cannot rotate.
    With --every, it also skips those that have a shorter period.

    Example: keystead key rotate orders --every 365
    """
    from keystead.client.bulk_rotation import rotate_keys, schedule_rotations
    from keystead.client.key_rotation import rotate_key, schedule_rotation
    from keystead.output.printing import TerminalDialog

    keys = key or []
    if bool(keys) == all_keys:
        raise UsageError("it is not clear which keys to rotate", "either name the keys, or pass --all")
    if sum((every is not None, never, unless_rotated_since is not None)) > 1:
        raise UsageError("--every, --never and --unless-rotated-since exclude each other", "pass only one of them")
    if every and all_keys:
        return schedule_rotations(connection, every, TerminalDialog())
    if every or never:
        if len(keys) != 1:
            raise UsageError("--never applies to one key, and --every to one key or --all", "name one key")
        return schedule_rotation(connection, keys[0], every)
    if len(keys) == 1 and unless_rotated_since is None:
        return rotate_key(connection, keys[0])
    since = None if unless_rotated_since is None else parse_past_time(unless_rotated_since)
    return rotate_keys(connection, keys, since, TerminalDialog())


@app.command()
@add_connection_options
def disable(key: KeyArgument, *, connection: ConnectionOptions) -> Result:
    """Block every use of a key until it is enabled again."""
    from keystead.client.key_changes import set_enabled

    return set_enabled(connection, key, is_enabled=False)


@app.command()
@add_connection_options
def enable(key: KeyArgument, *, connection: ConnectionOptions) -> Result:
    """Allow a disabled key to be used again."""
    from keystead.client.key_changes import set_enabled

    return set_enabled(connection, key, is_enabled=True)


@app.command()
@add_connection_options
def delete(
    key: KeyArgument,
    *,
    days: Annotated[int, typer.Option(min=7, max=30, help="Days until the key is deleted.")] = 30,
    yes: YesOption = False,
    connection: ConnectionOptions,
) -> Result:
    """Block a key, and schedule its deletion. If it was used recently, asks first."""
    from keystead.client.key_deletion import delete_key

    return delete_key(connection, key, days, confirmed=yes)


@app.command()
@add_connection_options
def undelete(key: KeyArgument, *, connection: ConnectionOptions) -> Result:
    """Cancel a key's scheduled deletion. The key stays disabled."""
    from keystead.client.key_deletion import undelete_key

    return undelete_key(connection, key)


@app.command("allow")
@add_connection_options
def allow_action_in_key_policy(
    key: KeyArgument,
    action: Annotated[ActionNeedingExplicitAllow, typer.Argument(help="What to allow. suspend includes reinstate.")],
    *,
    connection: ConnectionOptions,
) -> Result:
    """Allow yourself to shred or suspend a key, by changing its policy. kms:* does not include these actions."""
    from keystead.client.key_changes import allow_action

    return allow_action(connection, key, action)


@app.command()
@add_connection_options
def shred(key: KeyArgument, *, yes: YesOption = False, connection: ConnectionOptions) -> Result:
    """Destroy a key, and all data under it, permanently.

    Asks for confirmation. Old backups can restore the key until the operators drop the domain key, and those with root
    secrets even afterwards. See docs/how-to/shred-a-key.md.

    Example: keystead key shred tenant/7
    """
    from keystead.client.key_changes import shred_key

    return shred_key(connection, key, confirmed=yes)


@app.command()
@add_connection_options
def suspend(
    key: KeyArgument,
    *,
    sealed_key: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the only copy of the sealed key to this new file.")
    ] = None,
    public_key: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Instead, lock the key to this RSA public key (3,072 or 4,096 bits)."),
    ] = None,
    yes: YesOption = False,
    connection: ConnectionOptions,
) -> Result:
    """Make a key unusable, even for operators, until you reinstate it with a file only you have.

    Asks you to confirm.
    """
    from keystead.client.key_changes import suspend_key_by_exporting_it, suspend_with_public_key

    file = _choose_one_file(sealed_key, public_key, "--public-key")
    run = suspend_key_by_exporting_it if public_key is None else suspend_with_public_key
    return run(connection, key, file, confirmed=yes)


@app.command()
@add_connection_options
def reinstate(
    key: KeyArgument,
    *,
    sealed_key: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The file that keystead key suspend wrote.")
    ] = None,
    private_key: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Instead, the RSA private key. It stays on this computer.")
    ] = None,
    connection: ConnectionOptions,
) -> Result:
    """Make a suspended key usable again."""
    from keystead.client.key_changes import reinstate_key

    file = _choose_one_file(sealed_key, private_key, "--private-key")
    return reinstate_key(connection, key, file, is_private_key=sealed_key is None)


def _choose_one_file(sealed_key: Path | None, rsa_key: Path | None, rsa_option: str) -> Path:
    files = [file for file in (sealed_key, rsa_key) if file is not None]
    if len(files) != 1:
        raise UsageError(
            f"exactly one of the options --sealed-key and {rsa_option} is required", "see --help for the difference"
        )
    return files[0]


@app.command()
@add_connection_options
def public(
    key: KeyArgument,
    *,
    jwks: Annotated[
        bool, typer.Option("--jwks", help="Print a JSON Web Key Set instead, with the key's ID as its kid.")
    ] = False,
    connection: ConnectionOptions,
) -> Result:
    """Print the public key of an asymmetric key, in PEM."""
    from keystead.client.signatures import show_key_set, show_public_key

    return show_key_set(connection, key) if jwks else show_public_key(connection, key)
