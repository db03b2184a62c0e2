"""``keystead host invite``, ``keystead join`` and ``keystead host accept``: add a host to a domain.

An *invitation* describes the domain to a new host. The new host's *application* describes it to the domain: a quorum
approves the application, and the other hosts record the new address. Both files are public.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.domain import files
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.setup import chosen_settings, production_host
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions, ProvisionedHost
from keystead.admin.provision.setup.inherit import inherit_options
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.settings.reading import read_settings
from keystead.backup.settings.value import InstallationSettings
from keystead.backup.state import clones, copy_mark
from keystead.bootstrap.runtime import service_config
from keystead.bootstrap.supervisor import first_start, main
from keystead.core.domain.change_request import AddHost
from keystead.core.domain.fingerprints import compute_document_fingerprint, compute_host_fingerprint
from keystead.core.domain.state import Member, Name, Operator, compute_module_fingerprint, derive_operator_id
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.host import service_names, system
from keystead.host.backup_health import BACKUP_HEALTH_FILE
from keystead.host.config import other_hosts, production, schema
from keystead.host.config.other_hosts import PeerHost, PeerHostAddresses
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import dump, load
from keystead.host.data_directory import DOMAIN_DIRECTORY, DataDirectory, Installation
from keystead.host.questions import require_yes
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.terminal import print_message
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import DATA_FORMAT_LEVEL_FILE
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublicKey

JOIN_REQUEST_FILE: Final = "application.json"
"""File in the data directory of a new host that contains its request to join the domain."""
MAX_INVITATION_BYTES: Final = 1024 * 1024 * 1024
"""For its writer and its reader. An invitation holds the domain's history, whose other limits come much earlier."""
_LINK_SERVICE_PUBLIC_KEY_FILE: Final = f"{service_names.locate_operator_key(service_names.HOST_LINK_SERVICE)}.pub"
"""Relative to the host's data directory."""
_SETTINGS_REQUEST: Final = ("host", "settings", "request", "settings")
_MODULE_PREFIX: Final = "module-"


class Invitation(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The information about a domain that a new host needs. It contains no secrets."""

    domain: str
    """The domain ID in hexadecimal."""
    region: str
    account_id: str
    repository: str
    """URL of the PostgreSQL database, without a password."""
    hosts: list[PeerHost]
    documents: dict[str, bytes]
    """The domain's public documents by file name."""
    settings: InstallationSettings | None = None
    """Without secrets. None only in an invitation that was written below format level 6."""


class HostJoinRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The information about a new host that the domain needs. It contains no secrets."""

    domain: str
    host: PeerHost
    member: Member
    operators: dict[Name, str]
    """OpenSSH public keys of the host's services, by service name."""
    further: list[Member] = []
    """The host's security modules other than ``member``."""

    @property
    def members(self) -> list[Member]:
        """All of the host's security modules."""
        return [self.member, *self.further]

    def build_change(self) -> AddHost:
        """Return the change that adds this host to the cryptographic domain, once a quorum approves it.

        The change covers the whole join request except the host's address. An attacker who alters the address can only
        prevent connections, because hosts authenticate each other by their public keys. Raises FormatError.
        """
        if [f"{self.host.name}-{entry}" for entry in self.host.modules] != [entry.name for entry in self.members]:
            raise FormatError("the module names in the join request's fields 'host' and 'members' do not match")
        unsorted_operators = [
            Operator.from_public_key(
                format_operator_name(self.host.name, service),
                OperatorPublicKey.from_line(line),
                frozenset({OPERATOR_PERMISSION_BY_SERVICE[service]}),
            )
            for service, line in self.operators.items()
            if service in OPERATOR_PERMISSION_BY_SERVICE
        ]
        try:
            operators = tuple(sorted(unsorted_operators, key=lambda entry: entry.id))
            return AddHost(self.member, operators, tuple(sorted(self.further, key=lambda entry: entry.id)))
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


def format_operator_name(host: str, service: str) -> str:
    """Return the name under which the domain lists a service's signing key: ``HOST-SERVICE``.

    For the ``link`` service, the name is just ``HOST``.
    """
    return host if service == service_names.HOST_LINK_SERVICE else f"{host}-{service}"


def encode_invitation(invitation: Invitation) -> bytes:
    """Return the content of an invitation's file; raises ForbiddenError if no host could read it."""
    content = msgspec.json.format(msgspec.json.encode(invitation))
    if len(content) > MAX_INVITATION_BYTES:
        raise ForbiddenError(
            f"the invitation would have {len(content)} bytes, but a host reads at most {MAX_INVITATION_BYTES}",
            f"move any files that Keystead did not write out of {production.DOMAIN_DIRECTORY}",
        )
    return content


def read_invitation(path: Path, expected_fingerprint: str | None) -> Invitation:
    """Read an invitation and print its fingerprint; raises OperatorError if that is not the expected one."""
    content = files.read_document(path, MAX_INVITATION_BYTES)
    fingerprint = compute_document_fingerprint(content)
    _check_fingerprint(path, fingerprint, expected_fingerprint)
    print_message(f"the fingerprint of {path.name} is {fingerprint}, which must be what keystead host invite printed")
    return _decode_json_file(path, content, Invitation)


def read_join_request(path: Path) -> tuple[HostJoinRequest, AddHost]:
    """Return a new host's join request, and the domain change that adds the host; raises OperatorError."""
    application = _decode_json_file(path, files.read_document(path), HostJoinRequest)
    try:
        return application, application.build_change()
    except FormatError as error:
        raise ForbiddenError(f"{path} is damaged: {error}", "copy it again from the new host") from None


def _decode_json_file[T](path: Path, content: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.DecodeError as error:
        raise ForbiddenError(
            f"{path} is not in the format that this command expects: {error}", "check that you specified the right file"
        ) from None


def _check_fingerprint(path: Path, fingerprint: str, expected_fingerprint: str | None) -> None:
    if expected_fingerprint is not None and "".join(expected_fingerprint.split()) != fingerprint:
        raise ForbiddenError(
            f"{path} has the fingerprint {fingerprint}, not the one that you expected",
            "find out who changed it in transit, and copy it again",
        )


def create_invitation(root: Path, address: str | None) -> Invitation:
    """Return an invitation. ``address`` is this host's address; None takes it from the configuration."""
    data = prepend_root_directory(root, production.STATE_DIRECTORY)
    if copy_mark.has_originals_key_stores(data):
        raise ForbiddenError(
            f"{copy_mark.describe_copy(data)}, and a new host could destroy the original's keys in its key stores",
            copy_mark.advise_taking_over(),
        )
    installation, configuration = read_link_configuration(root)
    address = address or configuration.address
    if not address:
        raise UsageError(
            "this host does not know its own address",
            'give it with --address HOST:PORT, or set address = "HOST:PORT" in /etc/keystead/keystead.toml',
        )
    service_config.parse_tcp_address(address)
    if installation.repository is None:
        raise ForbiddenError(
            "the keys are in a SQLite file, which hosts cannot share",
            _suggest_growing(),
        )
    key = OperatorPublicKey.from_line(
        decode_text(files.read_file_owned_by_service(data / _LINK_SERVICE_PUBLIC_KEY_FILE))
    )
    link = read_domain(DomainDocumentLocation(data=data)).state.find_operator(derive_operator_id(key))
    if link is None:
        name = existing_host.read_configurations(root)[service_names.COORDINATOR_SERVICE].name or "NAME"
        request = ("add-operator", name, data / _LINK_SERVICE_PUBLIC_KEY_FILE, "--permission", "link")
        raise ForbiddenError(
            "the domain does not list the key with which this host connects to other hosts",
            f"request a quorum's approval for the key by running: {format_command('domain', 'request', *request)}",
        )
    this_host = PeerHost(link.name, address, [name for name in configuration.offers if name.startswith(_MODULE_PREFIX)])
    invitation = Invitation(
        domain=installation.domain,
        region=installation.region,
        account_id=installation.account_id,
        repository=production.strip_credentials_from_url(installation.repository),
        hosts=[this_host, *_read_other_hosts(root)],
        documents=read_public_documents(data),
        settings=read_settings(root).without_secrets(),
    )
    if not presence.exists(
        prepend_root_directory(root, production.HOSTS_FILE)
    ):  # from now on, services look for other hosts
        _write_file_listing_other_hosts(root, [])
    return invitation


def read_public_documents(data: Path) -> dict[str, bytes]:
    """Return the domain's documents by file name."""
    # A compromised coordinator could put symbolic links into the domain directory to get secret files copied into
    # the invitation, so those are not followed.
    documents = {}
    local_files = {other_hosts.DISCOVERED_HOSTS_FILE, clones.MACHINES_FILE, BACKUP_HEALTH_FILE}
    for path in sorted((data / DOMAIN_DIRECTORY).iterdir()):
        with suppress(FileNotFoundError):  # pruned meanwhile
            if presence.is_file(path) and path.name not in local_files and path.suffix != ".new":
                documents[path.name] = read_regular_file(path)
    return documents


def write_invitation(root: Path, address: str | None, output: Path) -> Result:
    """Write an invitation, and name the command that uses it."""
    invitation = create_invitation(root, address)
    content = encode_invitation(invitation)

    def identify(file: bytes) -> bytes | None:
        with suppress(msgspec.DecodeError):
            return file if msgspec.json.decode(file, type=Invitation).domain == invitation.domain else None
        return None

    changed = files.update_own_file(output, content, identify, "choose another file")
    fingerprint = compute_document_fingerprint(content)
    joining = format_command("join", output.name, "--fingerprint", fingerprint, *_suggest_join_options(root))
    return Result(
        report={"invitation": str(output), "domain": invitation.domain, "fingerprint": fingerprint},
        changed=changed,
        headlines=[Remark(f"{'written' if changed else 'already written'}: {output}")],
        remarks=[
            Remark(f"the fingerprint of {output.name} is {fingerprint}"),
            Remark(f"next, on the new host: {joining}"),
        ],
    )


def _suggest_join_options(root: Path) -> Iterator[str]:
    """Yield the ``keystead join`` options that the invitation cannot supply. Placeholders are uppercase."""
    yield from ("--start", "--name", "NAME", "--address", f"HOST:{production.LINK_PORT}")
    if presence.exists(
        prepend_root_directory(root, production.STATE_DIRECTORY)
        / service_names.COORDINATOR_SERVICE
        / production.PASSWORD_FILE
    ):
        yield from ("--database-password-file", "FILE")


def accept_join_request(
    root: Path, application: Path, expected_fingerprint: str | None, *, yes: bool = False
) -> Result:
    """Record the address of a new host, so that this host's services can use its services."""
    applicant, change = read_join_request(application)
    fingerprint = compute_host_fingerprint(change)
    _check_fingerprint(application, fingerprint, expected_fingerprint)
    installation, _ = read_link_configuration(root)
    if installation.domain != applicant.domain:
        raise ForbiddenError(
            f"the join request in {application} is for another domain", "check that you specified the right file"
        )
    service_config.parse_tcp_address(applicant.host.address)
    known = _read_other_hosts(root)
    for entry in known:
        if entry.name == applicant.host.name and entry.address != applicant.host.address:
            require_yes(
                f"Is the host at {applicant.host.address} to replace {entry.name} at {entry.address}?",
                yes=yes,
                otherwise="if both are to run, set the new host up again with another --name",
            )
    host = applicant.host
    hosts = known if host in known else [*(entry for entry in known if entry.name != host.name), host]
    changed = _write_file_listing_other_hosts(root, hosts)
    verdict = f"{'accepted' if changed else 'already accepted'} {host.name} at {host.address}"
    return Result(
        report={"hosts": [entry.name for entry in hosts], "fingerprint": fingerprint, "address": host.address},
        changed=changed,
        headlines=[Remark(f"{verdict}; this host uses its services as soon as a quorum has approved it")],
        remarks=[Remark(f"the fingerprint of {host.name} is {fingerprint}")],
    )


def read_link_configuration(root: Path) -> tuple[Installation, schema.LinkConfiguration]:
    """Return the host's installation record and its link service's configuration; raises NotFoundError."""
    installation = DataDirectory(prepend_root_directory(root, production.STATE_DIRECTORY)).read_installation()
    if installation is None:
        raise NotFoundError(f"there is no production host in {root}", "set one up with keystead init")
    file = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY) / f"{service_names.HOST_LINK_SERVICE}.toml"
    if not presence.exists(file):
        raise NotFoundError(f"this host has no link service: there is no {file}", _suggest_growing())
    return installation, load(file, schema.LinkConfiguration)


def _suggest_growing() -> str:
    options = ("--name", "NAME", "--address", f"HOST:{production.LINK_PORT}")
    return f"run {format_command('host', 'grow', *options)}; see docs/how-to/join-hosts.md"


def _read_other_hosts(root: Path) -> list[PeerHost]:
    found = other_hosts.read_other_hosts(
        prepend_root_directory(root, production.HOSTS_FILE), prepend_root_directory(root, production.DOMAIN_DIRECTORY)
    )
    return [] if found is None else found.hosts


def _write_file_listing_other_hosts(root: Path, hosts: list[PeerHost]) -> bool:
    """Write the file that lists the other hosts for this host's services, and return whether it has changed."""
    _, link = read_link_configuration(root)
    file = prepend_root_directory(root, production.HOSTS_FILE)
    disk, content = system.HostDisk(file.parent, public=True), dump(PeerHostAddresses(link.sockets, hosts)).encode()
    if disk.read(file.name) == content:
        return False
    disk.write(file.name, content)
    return True


def join_domain(requested: HostOptions, invitation: Invitation) -> Result:
    """Create the files of a new host, and name the next steps. A host that is already set up is left unchanged."""
    options = chosen_settings.complete_options(requested, minimum_modules=1)
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        raise UsageError(
            "'keystead join' does not support Kubernetes, where the Helm chart creates every pod",
            "to set up a host outside Kubernetes, choose another --layout",
        )
    if invitation.settings is not None:
        options = inherit_options(options, invitation.settings)
    with production_host.lock_host(options) as incoming:
        complete = production_host.find_complete_installation(incoming, options)
        _require_invited_domain(complete or incoming.read_installation(), invitation)
        if complete is not None:
            production_host.start_services(options)
            return _describe_complete_host(complete, requested)
        production_host.check_certificates_readable(options)
        production_host.check_certificate_periods(options)
        if incoming.read_installation() is None:
            _require_migrated_domain(invitation)
            if options.root == Path("/"):  # while an image is built, the database may be unreachable
                production_host.check_database(options, invitation.domain)
            production_host.prepare_staging_directory(incoming, options)
            _create_join_request(incoming, options, invitation)
        host = production_host.install_host(incoming, options)
        content = files.read_document(incoming.path / JOIN_REQUEST_FILE)
        system.HostDisk(host.state, public=True).write(JOIN_REQUEST_FILE, content)
        _write_file_listing_other_hosts(options.root, invitation.hosts)
        production_host.remove_staging_directory(incoming)
        production_host.warn_about_unencrypted_disks(options)
    production_host.start_services(options)
    return _describe_new_host(_build_report(host, msgspec.json.decode(content, type=HostJoinRequest)), requested)


def _require_migrated_domain(invitation: Invitation) -> None:
    """The new coordinator would migrate the shared database as soon as the older ones pause, and lock them out."""
    level = invitation.documents.get(DATA_FORMAT_LEVEL_FILE, b"")
    if level.isdigit() and int(level) < MIN_WRITTEN_FORMAT_LEVEL:
        raise ForbiddenError(
            f"the invitation is from hosts with data of format level {int(level)}, on which this version cannot run",
            "upgrade those hosts as in docs/reference/breaking-changes.md, and get a new invitation",
        )


def _require_invited_domain(existing: Installation | None, invitation: Invitation) -> None:
    if existing is not None and existing.domain != invitation.domain:
        raise ForbiddenError(
            f"this host has data of the domain {existing.domain}, but the invitation is for {invitation.domain}",
            "use a new host, or follow docs/how-to/systemd.md#replace-the-data-of-a-host",
        )


def _build_report(host: ProvisionedHost, application: HostJoinRequest) -> JoinReport:
    member = application.member
    return JoinReport(
        domain=host.installation.domain,
        region=host.installation.region,
        endpoint=host.endpoint,
        configuration=str(host.configuration),
        data=str(host.state),
        application=str(host.state / JOIN_REQUEST_FILE),
        fingerprint=compute_module_fingerprint(member.identity, member.sealing, member.slot),
        host_fingerprint=compute_host_fingerprint(application.build_change()),
        next=host.next_commands,
    )


def _create_join_request(directory: DataDirectory, options: HostOptions, invitation: Invitation) -> None:
    """Create the data directory of a joining host, with its keys and its join request."""
    modules = main.initialize_data_directory(
        production_host.build_first_start_plan(directory, options),
        partial(first_start.start_modules_of_joining_host, domain=invitation.domain),
    )
    disk = system.HostDisk(directory.path / DOMAIN_DIRECTORY, public=True)
    for file, content in invitation.documents.items():
        if Path(file).name != file:
            raise ForbiddenError(f"the invitation has an invalid document name {file!r}", "create a new invitation")
        disk.write(file, content)
    read_domain(
        DomainDocumentLocation(
            data=directory.path, directory=directory.path / DOMAIN_DIRECTORY, domain=invitation.domain
        )
    )
    randomness = SystemRandomness()
    operators = {
        service: first_start.load_or_create_operator_key(
            directory.path / service_names.locate_operator_key(service), service, randomness
        ).public_key.to_line(service)
        for service in OPERATOR_PERMISSION_BY_SERVICE
        if service == service_names.HOST_LINK_SERVICE or SERVICES[service].is_enabled(options)
    }
    member, *further = [
        Member.from_public_keys(
            f"{options.name}-{name}",
            IdentityPublicKey(ed25519=entry.ed25519, mldsa65=entry.mldsa65),
            entry.sealing,
            entry.slot,
        )
        for name, entry in modules.items()
    ]
    host = PeerHost(options.name, options.address, list(modules))
    application = HostJoinRequest(invitation.domain, host, member, operators, further)
    system.HostDisk(directory.path, public=True).write(
        JOIN_REQUEST_FILE, msgspec.json.format(msgspec.json.encode(application))
    )
    service_names.write_module_list(directory.path, tuple(modules))
    directory.complete_initialization(
        Installation(invitation.account_id, invitation.region, invitation.domain, options.database)
    )


def _describe_complete_host(installation: Installation, options: HostOptions) -> Result:
    """Report that the host is already set up, with the fingerprint of its join request if that still exists."""
    state, unapplied = options.state_directory, chosen_settings.list_unapplied_options(options, is_new=False)
    file = state / JOIN_REQUEST_FILE
    fingerprint = compute_host_fingerprint(read_join_request(file)[1]) if presence.exists(file) else ""
    details = [f"the fingerprint of this host is {fingerprint}"] if fingerprint else []
    return Result(
        report={"domain": installation.domain, "data": str(state), "host_fingerprint": fingerprint},
        changed=False,
        headlines=[Remark(f"{state} is complete already; nothing was changed", details)],
        remarks=list(unapplied.values()),
    )


def _describe_new_host(report: JoinReport, options: HostOptions) -> Result:
    lines = [
        "this host is ready to join the domain",
        f"  endpoint        {report.endpoint}",
        f"  region          {report.region}",
        f"  domain          {report.domain}",
        f"  configuration   {report.configuration}",
        f"  data            {report.data}",
        f"  application     {report.application}",
        f"  fingerprint     {report.host_fingerprint}",
    ]
    requesting = format_command("domain", "request", "add-host", JOIN_REQUEST_FILE, data=production.STATE_DIRECTORY)
    remarks = [
        *chosen_settings.list_unapplied_options(options, is_new=True).values(),
        Remark(f"next: copy {report.application} to another host, and have a quorum approve it there:", [requesting]),
        *(Remark(f"next: {line}") for line in report.next),
        Remark(
            "this host lacks the installation's certificates and backups, so keep it out of the load balancer for now",
            [f"once a quorum has approved it, ask for them: {format_command(*_SETTINGS_REQUEST, root=options.root)}"],
        ),
    ]
    return Result(report=report, changed=True, lines=lines, remarks=remarks)
