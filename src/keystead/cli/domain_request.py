"""``keystead domain request``: creates requests to change the domain, with one subcommand per kind of change."""

from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.options import (
    DEFAULT_REQUEST_LIFETIME,
    DataOption,
    DomainDirectoryOption,
    DomainIdOption,
    ExpiresOption,
    JsonOption,
    OutputOption,
    SignWithOption,
)
from keystead.errors import UsageError
from keystead.host.arguments import parse_unique_pairs
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

if TYPE_CHECKING:
    from keystead.admin.domain.requests import ChangeBuilder

DomainKeyArgument = Annotated[str, typer.Argument(help="ID of the domain key, or a unique prefix of it.")]
AttributesArgument = Annotated[
    list[str] | None, typer.Argument(help="Attributes such as place=frankfurt. Omit them to remove all attributes.")
]
ModuleAddressArgument = Annotated[
    str,
    typer.Argument(
        help="Address of the module, such as unix:run/module-3.sock, or file:PATH for an offline module's response."
    ),
]
LoseKeysOption = Annotated[
    bool,
    typer.Option("--lose-keys", help="Accept the loss of customer keys that are in no other hardware security module."),
]


class ModulesOrOperators(StrEnum):
    """The kinds of party for which a domain can require attributes."""

    MODULES = "modules"
    OPERATORS = "operators"


app = typer.Typer(name="request", help="Create a request to change the domain.", no_args_is_help=True)


@app.callback()
def store_common_options(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
    fingerprint: Annotated[
        list[str] | None,
        typer.Option(
            help="Expected fingerprint of the module, host or operator being added, as printed where it was created. "
            "A mismatch is rejected. Can be repeated."
        ),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="With --sign-with, compare no fingerprints.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Store the options that come before the subcommand."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.requests import RequestOptions

    context.default_map = {context.invoked_subcommand or "": {"as_json": as_json}}  # it has the option too
    context.obj = (
        DomainDocumentLocation(data=data, directory=domain_directory, domain=domain),
        RequestOptions.from_arguments(output, expires, sign_with, fingerprint, yes=yes),
    )


def _request_change(context: typer.Context, make_change: ChangeBuilder) -> Result:
    """Request a change, using the options that came before the subcommand."""
    from keystead.admin.domain.requests import request_change

    source, request_options = context.obj
    return request_change(source, make_change, request_options)


@app.command("add-domain-key")
def add_domain_key(context: typer.Context) -> Result:
    """Add a domain key, which is used for all new encryption from then on."""
    from keystead.core.domain.change_request import AddDomainKey

    return _request_change(context, lambda *_: AddDomainKey())


@app.command("retire-domain-key")
def retire_domain_key(context: typer.Context, key: DomainKeyArgument) -> Result:
    """Stop using a domain key for decryption. The key is not destroyed, and reinstate-domain-key undoes this."""
    from keystead.admin.domain.changes import find_domain_key
    from keystead.core.domain.change_request import RetireDomainKey

    return _request_change(context, lambda state, _: RetireDomainKey(find_domain_key(state, key)))


@app.command("reinstate-domain-key")
def reinstate_domain_key(context: typer.Context, key: DomainKeyArgument) -> Result:
    """Undo the retirement of a domain key, so that the modules can decrypt customer keys with it again."""
    from keystead.admin.domain.changes import find_domain_key
    from keystead.core.domain.change_request import ReinstateDomainKey

    return _request_change(context, lambda state, _: ReinstateDomainKey(find_domain_key(state, key)))


@app.command("add-module")
def add_module(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the module in the domain.")],
    address: ModuleAddressArgument,
    *,
    offline: Annotated[
        bool, typer.Option("--offline", help="Add the module as a recovery member, which stays offline.")
    ] = False,
) -> Result:
    """Add a security module. You must check the fingerprint shown against the log on the module's host."""
    from keystead.admin.domain.requests import create_request_to_add_module
    from keystead.core.domain.state import MemberRole

    source, request_options = context.obj
    role = MemberRole.RECOVERY if offline else MemberRole.ACTIVE
    return create_request_to_add_module(source, name, address, role, request_options)


@app.command("add-host")
def add_host(
    context: typer.Context,
    application: Annotated[Path, typer.Argument(help="The application file that keystead join wrote on the new host.")],
) -> Result:
    """Add a host's security module and services to the domain. Check the fingerprint against 'keystead join'."""
    from keystead.admin.provision.setup.join_hosts import read_join_request

    return _request_change(context, lambda *_: read_join_request(application)[1])


@app.command("remove-host")
def remove_host(
    context: typer.Context,
    name: Annotated[
        list[str], typer.Argument(help="Host names. If several hosts are lost, list them all in one request.")
    ],
    *,
    lost: Annotated[
        bool, typer.Option("--lost", help="Declare the hosts destroyed: they will never install another change.")
    ] = False,
    also: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Also remove this module or service, which runs on these hosts but is not assigned to any host. "
            "Give its name or an ID prefix. Can be repeated.",
        ),
    ] = None,
    lose_keys: LoseKeysOption = False,
) -> Result:
    """Remove hosts from the domain, including their security modules and the keys of their services."""
    from keystead.admin.domain.requests import request_host_removal

    source, request_options = context.obj
    return request_host_removal(source, name, also or [], request_options, lost=lost, loses_keys=lose_keys)


@app.command("share-rotation")
def share_rotation(context: typer.Context) -> Result:
    """Let every host's coordinator rotate domain keys, like the first. keystead host add does this by itself."""
    from keystead.admin.domain.requests import request_rotation_rights

    return request_rotation_rights(*context.obj)


@app.command("remove-module")
def remove_module(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the module, or a prefix of its ID.")],
    *,
    lost: Annotated[
        bool, typer.Option("--lost", help="Declare the module destroyed: it will never install another change.")
    ] = False,
    lose_keys: LoseKeysOption = False,
) -> Result:
    """Remove a security module."""
    from keystead.admin.domain.requests import request_module_removal

    source, request_options = context.obj
    return request_module_removal(source, name, request_options, lost=lost, loses_keys=lose_keys)


@app.command("add-operator")
def add_operator(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the operator in the domain.")],
    public_key: Annotated[
        str, typer.Argument(help="OpenSSH public key file (.pub), or its content: Ed25519, with or without FIDO.")
    ],
    permission: Annotated[
        list[str] | None,
        typer.Option(
            help="A permission. People need govern, which lets them approve changes. The others are for services: "
            "carry (coordinator), serve (front end), vouch (authentication), link, identify and kmip. Can be repeated."
        ),
    ] = None,
) -> Result:
    """Add an operator, or change an existing operator's name or permissions.

    A name that another key has is refused, with the steps that replace that key.
    """
    from keystead.admin.domain.requests import request_operator_addition

    source, request_options = context.obj
    return request_operator_addition(source, name, public_key, permission or [], request_options)


@app.command("remove-operator")
def remove_operator(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the operator, or a prefix of its ID.")],
) -> Result:
    """Remove an operator permanently.

    If a person leaves, more must be done: see docs/how-to/incidents.md.
    """
    from keystead.admin.domain.requests import request_operator_removal

    source, request_options = context.obj
    return request_operator_removal(source, name, request_options)


@app.command("change-rules")
def change_rules(
    context: typer.Context,
    *,
    constitutional: Annotated[
        str | None, typer.Option(help='The default quorum, such as "2 of (ada, ben, cy) and 1 of (dee)".')
    ] = None,
    rule: Annotated[
        list[str] | None,
        typer.Option(help='Quorum for one kind of change: "add-domain-key=1 of (ada, ben)". Can be repeated.'),
    ] = None,
    replace: Annotated[
        list[str] | None,
        typer.Option(metavar="OLD=NEW", help="Replace an operator in all rules. Implies --keep. Can be repeated."),
    ] = None,
    keep: Annotated[bool, typer.Option("--keep", help="Keep the present rules that you do not give.")] = False,
) -> Result:
    """Change the quorum rules. Without --keep or --replace, --constitutional and --rule replace all of them.

    Changes without a rule of their own need the default quorum, which --constitutional sets.
    """
    from keystead.admin.domain.changes import build_change_to_replace_rules
    from keystead.admin.domain.requests import request_rule_edit

    rules, successors = rule or [], parse_unique_pairs(replace, "--replace")
    if successors or (keep and (constitutional or rules)):
        source, request_options = context.obj
        return request_rule_edit(source, constitutional, rules, successors, request_options)
    if constitutional is not None:
        return _request_change(context, lambda state, _: build_change_to_replace_rules(state, constitutional, rules))
    raise UsageError("the new rules are incomplete", "give --constitutional, --replace, or --keep with --rule")


@app.command("change-parameters")
def change_settings(
    context: typer.Context,
    *,
    retirement: Annotated[
        str | None, typer.Option(help="Minimum time between retiring and dropping a domain key.")
    ] = None,
    bounded_history: Annotated[
        bool, typer.Option("--bounded-history", help="Prune the tokens of future rotations. This cannot be undone.")
    ] = False,
    salted_branch_ids: Annotated[
        bool,
        typer.Option(
            "--salted-branch-ids",
            help="Keep a receipt from counting for a copy that is restored from before its erasure. Cannot be undone.",
        ),
    ] = False,
) -> Result:
    """Set how long a domain key is retired before its drop, or how the history is kept. Other settings stay."""
    from keystead.admin.domain.changes import build_change_to_replace_settings
    from keystead.output.formatting import parse_duration

    if retirement is None and not bounded_history and not salted_branch_ids:
        raise UsageError("no setting to change was given", "add --retirement, --bounded-history or --salted-branch-ids")
    retirement_ms = None if retirement is None else parse_duration(retirement)
    return _request_change(
        context,
        lambda state, _: build_change_to_replace_settings(
            state, retirement_ms, bounds_history=bounded_history, salts_branch_ids=salted_branch_ids
        ),
    )


@app.command("set-attributes")
def set_module_or_operator_attributes(
    context: typer.Context,
    name: Annotated[
        str, typer.Argument(help="Name or ID of a module or operator. An ID also works before it is added.")
    ],
    attributes: AttributesArgument = None,
) -> Result:
    """Replace the attributes of a module or operator."""
    from keystead.admin.domain.changes import build_change_to_set_attributes

    return _request_change(context, lambda state, _: build_change_to_set_attributes(state, name, attributes or []))


@app.command("demand-attributes")
def set_attributes_required_to_join(
    context: typer.Context,
    of: Annotated[
        ModulesOrOperators,
        typer.Argument(help="Who must have the attributes: modules, or operators with the govern permission."),
    ],
    attributes: AttributesArgument = None,
) -> Result:
    """Set the attributes that modules or operators must have to join the domain. Replaces the current set."""
    from keystead.admin.domain.changes import build_change_to_required_attributes

    return _request_change(
        context, lambda state, _: build_change_to_required_attributes(state, of.value, attributes or [])
    )


@app.command("drop-domain-key")
def drop_domain_key(
    context: typer.Context,
    key: DomainKeyArgument,
    park: Annotated[
        list[str] | None,
        typer.Option(help="Remove this unresponsive module from the domain as part of the drop. Can be repeated."),
    ] = None,
    *,
    lose_keys: LoseKeysOption = False,
) -> Result:
    """Destroy a retired domain key on every module. Each module also gets a new key pair for receiving domain keys."""
    from keystead.admin.domain.changes import build_change_to_drop_domain_key

    return _request_change(
        context,
        lambda state, peers: build_change_to_drop_domain_key(state, peers, key, park or [], loses_keys=lose_keys),
    )


@app.command("renew-holder")
def renew_sealing_key_of_member(context: typer.Context, address: ModuleAddressArgument) -> Result:
    """Replace the key pair with which one member, such as the recovery member, receives domain keys."""
    from keystead.admin.domain.changes import build_change_to_renew_sealing_key

    return _request_change(context, lambda state, peers: build_change_to_renew_sealing_key(state, peers, address))


@app.command("record-destruction")
def mark_sealing_keys_as_destroyed(context: typer.Context, address: ModuleAddressArgument) -> Result:
    """Make a removed module destroy the private key that decrypts domain keys, and record its signed confirmation."""
    from keystead.core.domain.change_request import MarkSealingKeysDestroyed

    return _request_change(
        context, lambda _, peers: MarkSealingKeysDestroyed(peers.request_sealing_key_destruction(address))
    )


@app.command("abandon")
def abandon_pending_change(
    context: typer.Context,
    lost: Annotated[
        list[str] | None,
        typer.Option(
            "--lost",
            help="Declare this module destroyed: it will never install another change. Can be repeated.",
        ),
    ] = None,
    token: Annotated[
        str | None, typer.Option(help="Hash of the domain token. Default: the token being installed.")
    ] = None,
) -> Result:
    """Cancel an approved change that is stuck. Works only if no module has installed the change yet."""
    from keystead.admin.domain.changes import build_change_to_abandon_token

    return _request_change(context, lambda state, peers: build_change_to_abandon_token(state, peers, token, lost or []))


@app.command("discard-damaged")
def discard_damaged_key_data(
    context: typer.Context,
    keys: Annotated[
        list[str],
        typer.Argument(
            help="Names, IDs or ARNs of the customer keys with damaged records.", autocompletion=complete_key_name
        ),
    ],
) -> Result:
    """Discard damaged parts of customer keys to unblock a domain key rotation. The request shows what will be lost."""
    from keystead.admin.domain.changes import build_change_to_discard_damaged_data

    return _request_change(context, lambda _, peers: build_change_to_discard_damaged_data(peers, keys))


@app.command("undelete-keys")
def undelete_keys(
    context: typer.Context,
    keys: Annotated[list[str], typer.Argument(help="IDs or ARNs of the deleted customer keys.")],
) -> Result:
    """Bring back held keys, and keys deleted in the last 30 days, as disabled keys. Shredded keys never come back."""
    from keystead.admin.domain.undeletion import request_undeletion

    source, request_options = context.obj
    return request_undeletion(source, keys, request_options)


@app.command("recover")
def recover(
    context: typer.Context,
    keep: Annotated[list[str], typer.Argument(help="Members to keep, by name or ID prefix.")],
    add: Annotated[
        list[str] | None, typer.Option(help="A module to add, such as NAME=unix:run/module-3.sock. Can be repeated.")
    ] = None,
    offline: Annotated[
        list[str] | None, typer.Option(help="A member to keep as a recovery member. Can be repeated.")
    ] = None,
    *,
    lose_keys: LoseKeysOption = False,
) -> Result:
    """Reduce the domain to the listed members. Use this if so many members are gone that normal changes fail."""
    from keystead.admin.domain.changes import build_change_to_recover_domain

    build = partial(build_change_to_recover_domain, keep=keep, add=add or [], offline=offline or [])
    return _request_change(context, partial(build, loses_keys=lose_keys))
