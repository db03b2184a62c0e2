"""``keystead host invite``, ``keystead join`` and ``keystead host accept``: add a host to a domain.

An *invitation* describes the domain to a new host. The new host's *application* describes it to the domain: a quorum
approves the application, and the other hosts record the new address. Both files are public.
"""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead.admin import production_host
from keystead.admin.console import command
from keystead.admin.domain import files
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.admin.host_options import HostOptions, MadeHost
from keystead.admin.placing import inside
from keystead.admin.runners import RUNNERS
from keystead.admin.up import names_in
from keystead.bootstrap import configured
from keystead.bootstrap.supervisor import first_start, recipe
from keystead.core.domain.change_request import AddHost
from keystead.core.domain.comparison import document_fingerprint, host_fingerprint
from keystead.core.domain.state import Member, Name, Operator, module_fingerprint, operator_id
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.host import other_hosts, production, role_configuration, roles, system
from keystead.host.configuration import dump, load
from keystead.host.configuring import SERVICES
from keystead.host.data_directory import DOMAIN, DataDirectory, Installation
from keystead.host.folders import read_regular
from keystead.host.operators import PERMISSIONS
from keystead.host.other_hosts import OtherHost, OtherHosts
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.primitives.openssh import OperatorPublic
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublic

T = TypeVar("T")
APPLICATION: Final = "application.json"
"""File name of the application in the data directory of a new host."""
_LINK_KEY: Final = f"{roles.operator_key_file(roles.LINK)}.pub"
"""Relative to the host's data directory."""
_MODULE: Final = "module-"
_ON_EVERY_HOST: Final = frozenset({"0.0.0.0", "::", "127.0.0.1", "::1"})  # noqa: S104 - nothing listens here


class Invitation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The information about a domain that a new host needs. It contains no secrets."""

    domain: str
    """The domain ID in hexadecimal."""
    region: str
    account_id: str
    repository: str
    """URL of the PostgreSQL database, without a password."""
    hosts: list[OtherHost]
    documents: dict[str, bytes]
    """The domain's public documents by file name."""


class HostApplication(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The information about a new host that the domain needs. It contains no secrets."""

    domain: str
    host: OtherHost
    member: Member
    operators: dict[Name, str]
    """OpenSSH public keys of the host's services, by service name."""
    further: list[Member] = []
    """The host's security modules other than ``member``."""

    @property
    def members(self) -> list[Member]:
        """All of the host's security modules."""
        return [self.member, *self.further]

    def change(self) -> AddHost:
        """Return the domain change that a quorum approves; raises FormatError.

        The change covers the whole application except the host's address. An attacker who alters the address can only
        prevent connections, because links authenticate each other by key.
        """
        if [f"{self.host.name}-{one}" for one in self.host.modules] != [one.name for one in self.members]:
            raise FormatError("the host's module names do not match its members")
        listed = [
            Operator.of(
                operator_name(self.host.name, role), OperatorPublic.from_line(line), frozenset({PERMISSIONS[role]})
            )
            for role, line in self.operators.items()
            if role in PERMISSIONS
        ]
        try:
            operators = tuple(sorted(listed, key=lambda one: one.id))
            return AddHost(self.member, operators, tuple(sorted(self.further, key=lambda one: one.id)))
        except ValueError as error:
            raise FormatError(str(error)) from None


class JoinReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead join``."""

    domain: str
    region: str
    endpoint: str
    configuration: str
    data: str
    application: str
    """Path of the application file, which a quorum must approve."""
    fingerprint: str
    """Fingerprint of the first security module."""
    host_fingerprint: str
    """Fingerprint of everything that the quorum approves."""
    next: list[str]
    """Commands that the operator runs next to start Keystead."""


def operator_name(host: str, role: str) -> str:
    """Return a service's operator name in the domain. A link is named after its host."""
    return host if role == roles.LINK else f"{host}-{role}"


def read_invitation(path: Path, compared: str | None) -> Invitation:
    """Read an invitation and print its fingerprint; raises OperatorError if that is not the expected one."""
    content = files.read(path)
    shown = document_fingerprint(content)
    _require_same(path, shown, compared)
    print_message(f"the fingerprint of {path.name} is {shown}, which must be what keystead host invite printed")
    return _decoded(path, content, Invitation)


def read_application(path: Path) -> tuple[HostApplication, AddHost]:
    """Return an application, and the domain change that adds its host; raises OperatorError."""
    found = _decoded(path, files.read(path), HostApplication)
    try:
        return found, found.change()
    except FormatError as error:
        raise ForbiddenError(f"{path} is damaged: {error}", "copy it again from the new host") from None


def _decoded(path: Path, content: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.DecodeError as error:
        raise ForbiddenError(
            f"{path} is not in the format that this command expects: {error}", "check the name of the file"
        ) from None


def _require_same(path: Path, shown: str, compared: str | None) -> None:
    if compared is not None and "".join(compared.split()) != shown:
        raise ForbiddenError(
            f"{path} has the fingerprint {shown}, not the one that you expected",
            "find out who changed it in transit, and copy it again",
        )


def invite(root: Path, address: str | None, output: Path, *, as_json: bool) -> int:
    """Write an invitation for a new host. ``address`` is this host's address; None takes it from the configuration."""
    data = inside(root, production.STATE)
    installation, configuration = _joined(root)
    address = address or configuration.address
    if not address:
        raise UsageError("this host does not know its own address", "give it with --address HOST:PORT")
    configured.tcp_address(address)
    if installation.repository is None:
        raise ForbiddenError(
            "the keys are in a SQLite file, which hosts cannot share",
            "move them: see docs/how-to/systemd.md, section PostgreSQL",
        )
    key = OperatorPublic.from_line(decode_text(files.read_of_role(data / _LINK_KEY)))
    link = read_domain(DomainSource(data=data)).state.operator(operator_id(key))
    if link is None:
        raise ForbiddenError(
            "the domain does not list the link of this host",
            f"have a quorum add it: keystead domain request add-operator NAME {data / _LINK_KEY} --permission link",
        )
    this = OtherHost(link.name, address, [name for name in configuration.offers if name.startswith(_MODULE)])
    invitation = Invitation(
        domain=installation.domain,
        region=installation.region,
        account_id=installation.account_id,
        repository=production.without_password(installation.repository),
        hosts=[this, *_others(root)],
        # A compromised coordinator could put symbolic links there, to get other files published.
        documents={
            path.name: read_regular(path)
            for path in sorted((data / DOMAIN).iterdir())
            if path.is_file() and path.name != other_hosts.LISTED
        },
    )
    content = msgspec.json.format(msgspec.json.encode(invitation))
    files.write_new(output, content)
    if not inside(root, production.HOSTS).exists():  # from now on, services look for other hosts
        _write_others(root, [])
    shown = document_fingerprint(content)
    if as_json:
        show_json({"invitation": str(output), "domain": installation.domain, "fingerprint": shown})
    print_message(f"the fingerprint of {output.name} is {shown}")
    joining = command("join", output.name, "--fingerprint", shown, *_options_of_join(root))
    print_message(f"written: {output}; next, on the new host: {joining}")
    return Exit.DONE


def _options_of_join(root: Path) -> Iterator[str]:
    """Yield ``join`` options that make a new host serve clients like this one. Capitals are placeholders."""
    yield from ("--start", "--name", "NAME", "--address", f"HOST:{production.LINK_PORT}")
    file = inside(root, production.CONFIGURATION) / f"{roles.CRYPTOGRAPHY}.toml"
    front_end = load(file, role_configuration.CryptographyConfiguration) if file.exists() else None
    if front_end is not None and front_end.tls_cert and front_end.tls_key:
        yield from ("--host", front_end.host if front_end.host in _ON_EVERY_HOST else "HOST")
        if Path(front_end.tls_cert) == production.CERTIFICATE:
            for name in names_in(inside(root, production.CERTIFICATE)):
                yield from ("--tls-name", name)
        else:
            yield from ("--tls-cert", front_end.tls_cert, "--tls-key", front_end.tls_key)
    if (inside(root, production.STATE) / roles.COORDINATOR / production.PASSWORD).exists():
        yield from ("--database-password-file", "FILE")


def accept(root: Path, application: Path, compared: str | None, *, as_json: bool) -> int:
    """Record the address of a new host, so that this host's services can use its services."""
    found, change = read_application(application)
    shown = host_fingerprint(change)
    _require_same(application, shown, compared)
    installation, _ = _joined(root)
    if installation.domain != found.domain:
        raise ForbiddenError(f"{application} is for another domain", "check the name of the file")
    configured.tcp_address(found.host.address)
    hosts = [*(one for one in _others(root) if one.name != found.host.name), found.host]
    _write_others(root, hosts)
    if as_json:
        show_json({"hosts": [one.name for one in hosts], "fingerprint": shown, "address": found.host.address})
    print_message(f"the fingerprint of {found.host.name} is {shown}")
    print_message(
        f"this host uses the services of {found.host.name} at {found.host.address} as soon as a quorum has approved it"
    )
    return Exit.DONE


def _joined(root: Path) -> tuple[Installation, role_configuration.LinkConfiguration]:
    """Return the host's installation record and its link's configuration; raises NotFoundError."""
    installation = DataDirectory(inside(root, production.STATE)).installation()
    if installation is None:
        raise NotFoundError(f"there is no host in {root}", "set one up with keystead init")
    file = inside(root, production.CONFIGURATION) / f"{roles.LINK}.toml"
    if not file.exists():
        raise NotFoundError(f"this host has no link: there is no {file}", "see docs/how-to/join-hosts.md")
    return installation, load(file, role_configuration.LinkConfiguration)


def _others(root: Path) -> list[OtherHost]:
    found = other_hosts.known(inside(root, production.HOSTS), inside(root, production.DOMAIN))
    return [] if found is None else found.hosts


def _write_others(root: Path, hosts: list[OtherHost]) -> None:
    """Write the file from which this host's services learn the other hosts."""
    _, link = _joined(root)
    file = inside(root, production.HOSTS)
    system.HostDisk(file.parent, public=True).write(file.name, dump(OtherHosts(link.sockets, hosts)).encode())


def join(options: HostOptions, invitation: Invitation, *, as_json: bool) -> int:
    """Create the files of a new host, and print the next steps. A complete host is left unchanged."""
    if RUNNERS[options.layout].has_pods:
        raise UsageError(
            "hosts cannot join a Kubernetes installation: the chart creates all of them", "choose another --layout"
        )

    with production_host.making(options) as incoming:
        if (complete := production_host.complete_host(incoming, options)) is not None:
            _show_complete(complete, options.state, as_json=as_json)
            production_host.start(options)
            return Exit.DONE
        if incoming.installation() is None:
            if options.root == Path("/"):  # while an image is built, the database may be unreachable
                production_host.check_database(options, invitation.domain)
            production_host.prepare(incoming, options)
            _apply(incoming, options, invitation)
        host = production_host.settle(incoming, options)
        content = files.read(incoming.path / APPLICATION)
        system.HostDisk(host.state, public=True).write(APPLICATION, content)
        _write_others(options.root, invitation.hosts)
        _show(_report(host, msgspec.json.decode(content, type=HostApplication)), as_json=as_json)
        production_host.finish(incoming)
    production_host.start(options)
    return Exit.DONE


def _report(host: MadeHost, application: HostApplication) -> JoinReport:
    member = application.member
    return JoinReport(
        domain=host.installation.domain,
        region=host.installation.region,
        endpoint=host.endpoint,
        configuration=str(host.configuration),
        data=str(host.state),
        application=str(host.state / APPLICATION),
        fingerprint=module_fingerprint(member.identity, member.sealing, member.slot),
        host_fingerprint=host_fingerprint(application.change()),
        next=host.next,
    )


def _apply(directory: DataDirectory, options: HostOptions, invitation: Invitation) -> None:
    """Create the data directory of a joining host, with its keys and its application."""
    modules = recipe.start_once(
        production_host.first_plan(directory, options),
        partial(first_start.start_blank_modules, domain=invitation.domain),
    )
    disk = system.HostDisk(directory.path / DOMAIN, public=True)
    for file, content in invitation.documents.items():
        if Path(file).name != file:
            raise ForbiddenError(f"the invitation has an invalid document name {file!r}", "create a new invitation")
        disk.write(file, content)
    read_domain(DomainSource(data=directory.path, directory=directory.path / DOMAIN, domain=invitation.domain))
    randomness = SystemRandomness()
    operators = {
        role: first_start.key_of_service(directory.path / roles.operator_key_file(role), role, randomness).public.line(
            role
        )
        for role in PERMISSIONS
        if role == roles.LINK or SERVICES[role].is_enabled(options)
    }
    member, *further = [
        Member.of(
            f"{options.name}-{name}",
            IdentityPublic(ed25519=one.ed25519, mldsa65=one.mldsa65),
            one.sealing,
            one.slot,
        )
        for name, one in modules.items()
    ]
    host = OtherHost(options.name, options.address, list(modules))
    application = HostApplication(invitation.domain, host, member, operators, further)
    system.HostDisk(directory.path, public=True).write(
        APPLICATION, msgspec.json.format(msgspec.json.encode(application))
    )
    roles.write_roster(directory.path, tuple(modules))
    directory.complete(Installation(invitation.account_id, invitation.region, invitation.domain, options.database))


def _show_complete(installation: Installation, state: Path, *, as_json: bool) -> None:
    """Report that there is nothing to do, and print the fingerprint again if the application still exists."""
    file = state / APPLICATION
    shown = host_fingerprint(read_application(file)[1]) if file.exists() else ""
    if as_json:
        show_json({"domain": installation.domain, "data": str(state), "host_fingerprint": shown})
    print_message(f"{state} is complete already; nothing was changed")
    if shown:
        print_message(f"the fingerprint of this host is {shown}")


def _show(report: JoinReport, *, as_json: bool) -> None:
    if as_json:
        show_json(report)
        return
    show(
        "this host is ready to join the domain",
        f"  endpoint        {report.endpoint}",
        f"  region          {report.region}",
        f"  domain          {report.domain}",
        f"  configuration   {report.configuration}",
        f"  data            {report.data}",
        f"  application     {report.application}",
        f"  fingerprint     {report.host_fingerprint}",
    )
    print_message(f"next: copy {report.application} to another host, and have a quorum approve it there:")
    print_message(f"  {command('domain', 'request', 'add-host', APPLICATION, data=production.STATE)}")
    for line in report.next:
        print_message(f"next: {line}")
