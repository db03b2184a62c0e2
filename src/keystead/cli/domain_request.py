"""``keystead domain request``: writes requests to change the domain, one command for each kind of change."""

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from keystead.cli.options import WEEK, AsJson, Data, DirectoryOption, DomainOption, Expires, Output, SignWith
from keystead.host.data_directory import DEFAULT_DATA

if TYPE_CHECKING:
    from keystead.admin.domain.requests import MakeChange

KeyArgument = Annotated[str, typer.Argument(help="First digits of the domain key's id.")]
AttributesArgument = Annotated[
    list[str] | None, typer.Argument(help="Such as place=frankfurt. None of them: no attributes.")
]
ModuleAddress = Annotated[
    str,
    typer.Argument(
        help="Address of the module, such as unix:run/module-3.sock; file:PATH for the answer of an offline module."
    ),
]
LoseKeys = Annotated[
    bool,
    typer.Option("--lose-keys", help="Accept the loss of customers' keys that no other hardware security module has."),
]


class Demanding(StrEnum):
    """Whom a domain can demand attributes of."""

    MODULES = "modules"
    OPERATORS = "operators"


app = typer.Typer(name="request", help="Write a request to change the domain.", no_args_is_help=True)


@app.callback()
def options(  # noqa: PLR0913, options of a command
    context: typer.Context,
    *,
    data: Data = DEFAULT_DATA,
    domain_directory: DirectoryOption = None,
    domain: DomainOption = None,
    output: Output = None,
    expires: Expires = WEEK,
    sign_with: SignWith = None,
    fingerprint: Annotated[
        list[str] | None,
        typer.Option(
            help="Fingerprint of what the change adds, as printed where that was made; any other is refused. Can be "
            "repeated."
        ),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Store the options that precede the kind of request."""
    from keystead.admin.domain.documents import DomainSource
    from keystead.admin.domain.requests import RequestOptions

    context.obj = (
        DomainSource(data=data, directory=domain_directory, domain=domain),
        RequestOptions.from_arguments(output, expires, sign_with, fingerprint, as_json=as_json),
    )


def _request(context: typer.Context, make_change: "MakeChange") -> None:
    """Request a change with the options that precede its kind."""
    from keystead.admin.domain.requests import request_change

    source, chosen = context.obj
    raise typer.Exit(request_change(source, make_change, chosen))


@app.command("add-domain-key")
def add_domain_key(context: typer.Context) -> None:
    """Add a new domain key, which encrypts everything new from then on."""
    from keystead.core.domain.change_request import AddDomainKey

    _request(context, lambda *_: AddDomainKey())


@app.command("retire-domain-key")
def retire_domain_key(context: typer.Context, key: KeyArgument) -> None:
    """Refuse to decrypt with a domain key, but keep it; reinstate-domain-key undoes this."""
    from keystead.admin.domain.changes import domain_key
    from keystead.core.domain.change_request import RetireDomainKey

    _request(context, lambda state, _: RetireDomainKey(domain_key(state, key)))


@app.command("reinstate-domain-key")
def reinstate_domain_key(context: typer.Context, key: KeyArgument) -> None:
    """Allow a retired domain key to decrypt again."""
    from keystead.admin.domain.changes import domain_key
    from keystead.core.domain.change_request import ReinstateDomainKey

    _request(context, lambda state, _: ReinstateDomainKey(domain_key(state, key)))


@app.command("add-module")
def add_module(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the module in the domain.")],
    address: ModuleAddress,
    *,
    offline: Annotated[
        bool, typer.Option("--offline", help="The module is a recovery member, which stays offline.")
    ] = False,
) -> None:
    """Add a security module. Compare its fingerprint with the one in its log on its own host."""
    from keystead.admin.domain.requests import request_member
    from keystead.core.domain.state import MemberRole

    source, chosen = context.obj
    role = MemberRole.RECOVERY if offline else MemberRole.ACTIVE
    raise typer.Exit(request_member(source, name, address, role, chosen))


@app.command("add-host")
def add_host(
    context: typer.Context,
    application: Annotated[Path, typer.Argument(help="The application that keystead join wrote on the new host.")],
) -> None:
    """Add a host: its security module, and the operators of its services. Compare the fingerprint that it printed."""
    from keystead.admin.hosts import read_application

    _request(context, lambda *_: read_application(application)[1])


@app.command("remove-host")
def remove_host(
    context: typer.Context,
    name: Annotated[list[str], typer.Argument(help="Name of the host. Name all hosts that are lost in one request.")],
    *,
    lost: Annotated[
        bool, typer.Option("--lost", help="Declare that they are destroyed, and will never install anything again.")
    ] = False,
    also: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="A module or service that runs there but belongs to no known host, by name or the first digits of "
            "its id. Can be repeated.",
        ),
    ] = None,
    lose_keys: LoseKeys = False,
) -> None:
    """Remove hosts: their security modules, and the operators of their services."""
    from keystead.admin.domain.requests import request_host_removal

    source, chosen = context.obj
    raise typer.Exit(request_host_removal(source, name, also or [], chosen, lost=lost, loses_keys=lose_keys))


@app.command("remove-module")
def remove_module(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the module, or the first digits of its id.")],
    *,
    lost: Annotated[
        bool, typer.Option("--lost", help="Declare that it is destroyed, and will never install anything again.")
    ] = False,
    lose_keys: LoseKeys = False,
) -> None:
    """Remove a security module."""
    from keystead.admin.domain.changes import removal_change

    _request(context, lambda state, _: removal_change(state, name, lost=lost, loses_keys=lose_keys))


@app.command("add-operator")
def add_operator(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the operator in the domain.")],
    public_key: Annotated[Path, typer.Argument(help="OpenSSH public key file (.pub), ssh-ed25519 or its FIDO kind.")],
    permission: Annotated[
        list[str] | None,
        typer.Option(help="A permission: govern, carry, serve, vouch, link or identify. Can be repeated."),
    ] = None,
) -> None:
    """Add an operator, or change the name or permissions of one."""
    from keystead.admin.domain.changes import operator_change

    _request(context, lambda *_: operator_change(name, public_key, permission or []))


@app.command("remove-operator")
def remove_operator(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the operator, or the first digits of its id.")],
) -> None:
    """Remove an operator permanently."""
    from keystead.core.domain.change_request import RemoveOperator
    from keystead.core.domain.rule_text import find_operator

    _request(context, lambda state, _: RemoveOperator(find_operator(name, state.operators).id))


@app.command("change-rules")
def change_rules(
    context: typer.Context,
    constitutional: Annotated[str, typer.Option(help='Who must sign, such as "2 of (ada, ben, cy) and 1 of (dee)".')],
    rule: Annotated[
        list[str] | None,
        typer.Option(help='Rule for one routine kind: "add-domain-key=1 of (ada, ben)". Can be repeated.'),
    ] = None,
) -> None:
    """Replace all quorum rules; kinds without a rule of their own need the constitutional one."""
    from keystead.admin.domain.changes import rules_change

    _request(context, lambda state, _: rules_change(state, constitutional, rule or []))


@app.command("change-parameters")
def change_parameters(
    context: typer.Context,
    retirement: Annotated[str, typer.Option(help="Minimum time between retiring and dropping a domain key.")],
) -> None:
    """Replace the domain's parameters."""
    from keystead.admin.console import duration
    from keystead.core.domain.change_request import ChangeParameters
    from keystead.core.domain.state import Parameters

    change = ChangeParameters(Parameters(retirement=duration(retirement)))
    _request(context, lambda *_: change)


@app.command("set-attributes")
def set_attributes(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of a module or operator, or its id, also before it is added.")],
    attributes: AttributesArgument = None,
) -> None:
    """Give a module or operator attributes, in place of those that it has."""
    from keystead.admin.domain.changes import attributes_change

    _request(context, lambda state, _: attributes_change(state, name, attributes or []))


@app.command("demand-attributes")
def demand_attributes(
    context: typer.Context,
    of: Annotated[Demanding, typer.Argument(help="Of whom: modules, or operators that may govern.")],
    attributes: AttributesArgument = None,
) -> None:
    """Let nobody without these attributes into the domain, in place of what it demands so far."""
    from keystead.admin.domain.changes import demands_change

    _request(context, lambda state, _: demands_change(state, of.value, attributes or []))


@app.command("drop-domain-key")
def drop_domain_key(
    context: typer.Context,
    key: KeyArgument,
    park: Annotated[
        list[str] | None,
        typer.Option(help="A module that does not answer, and leaves the domain. Can be repeated."),
    ] = None,
    *,
    lose_keys: LoseKeys = False,
) -> None:
    """Destroy a retired domain key at every member; each remaining member renews its sealing key."""
    from keystead.admin.domain.changes import drop_change

    _request(context, lambda state, peers: drop_change(state, peers, key, park or [], loses_keys=lose_keys))


@app.command("renew-holder")
def renew_holder(context: typer.Context, address: ModuleAddress) -> None:
    """Renew the sealing key of one member, such as the recovery member."""
    from keystead.core.domain.change_request import RenewHolder

    _request(context, lambda _, peers: RenewHolder(peers.offer(address)))


@app.command("record-destruction")
def record_destruction(context: typer.Context, address: ModuleAddress) -> None:
    """Have a removed module destroy its sealing key, and record its signed statement."""
    from keystead.core.domain.change_request import RecordDestruction

    _request(context, lambda _, peers: RecordDestruction(peers.attestation(address)))


@app.command("abandon")
def abandon(
    context: typer.Context,
    lost: Annotated[
        list[str] | None,
        typer.Option(
            "--lost",
            help="A module that is destroyed and will never install anything again. Can be repeated.",
        ),
    ] = None,
    token: Annotated[
        str | None, typer.Option(help="Hash of the domain token; by default the one that is being installed.")
    ] = None,
) -> None:
    """Abandon a change whose installation has begun, but that no module has installed yet."""
    from keystead.admin.domain.changes import abandon_change

    _request(context, lambda state, peers: abandon_change(state, peers, token, lost or []))


@app.command("discard-damaged")
def discard_damaged(
    context: typer.Context,
    keys: Annotated[list[str], typer.Argument(help="Customers' keys with damaged records, by id or ARN.")],
) -> None:
    """Discard the damaged parts of customers' keys, which block rotations; the request shows what is lost."""
    from keystead.admin.domain.changes import discard_change

    _request(context, lambda _, peers: discard_change(peers, keys))


@app.command("recover")
def recover(
    context: typer.Context,
    keep: Annotated[list[str], typer.Argument(help="Members to keep, by name or the first digits of their ids.")],
    add: Annotated[
        list[str] | None, typer.Option(help="A new module: NAME=unix:run/module-3.sock. Can be repeated.")
    ] = None,
    offline: Annotated[
        list[str] | None, typer.Option(help="A member to keep as a recovery member. Can be repeated.")
    ] = None,
) -> None:
    """Continue with these members alone if too many are lost for a normal change."""
    from keystead.admin.domain.changes import recover_change

    _request(context, lambda state, peers: recover_change(state, peers, keep, add or [], offline or []))
