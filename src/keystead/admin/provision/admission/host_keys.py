"""The public keys of a production host, and which of them the domain has yet to approve."""

from pathlib import Path

import msgspec

from keystead.admin.domain import signing
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.setup import join_hosts
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.core.domain.change_request import AddHost, AddOperator
from keystead.core.domain.state import DomainState, Operator
from keystead.errors import ForbiddenError, FormatError
from keystead.host import service_names
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey


class HostKeys(msgspec.Struct, frozen=True):
    """A host's description of itself. Nothing in it is approved before an operator compares its fingerprint."""

    domain: str
    name: str
    address: str
    services: dict[str, str]
    """OpenSSH public keys, by service name."""
    application: join_hosts.HostJoinRequest | None
    """None on the first host, and on a restored one."""

    def build_operator(self, service: str) -> Operator:
        """Return the domain's entry for a service. The host chooses only the key, never the permissions."""
        try:
            key = OperatorPublicKey.from_line(self.services.get(service, ""))
        except FormatError as error:
            raise ForbiddenError(
                f"the key of the {service} service on {self.name} is damaged: {error}", "set up that host again"
            ) from None
        name = join_hosts.format_operator_name(self.name, service)
        return Operator.from_public_key(name, key, frozenset({OPERATOR_PERMISSION_BY_SERVICE[service]}))

    @property
    def link(self) -> Operator:
        """The entry that stands for the host in the domain."""
        return self.build_operator(service_names.HOST_LINK_SERVICE)

    def list_missing_changes(self, state: DomainState) -> list[AddHost | AddOperator]:
        """Return the changes that add the host or, if it is a member, its unlisted services."""
        if self.application is not None and state.find_operator(self.link.id) is None:
            try:
                return [self.application.build_change()]
            except FormatError as error:
                raise ForbiddenError(
                    f"the application of {self.name} is damaged: {error}", "set up that host again"
                ) from None
        known = {*(operator.id for operator in state.operators), *state.removed_operators}
        operators = [self.build_operator(name) for name in OPERATOR_PERMISSION_BY_SERVICE if name in self.services]
        return [AddOperator(operator) for operator in operators if operator.id not in known]


def is_set_up(root: Path) -> bool:
    """Return whether ``keystead init`` or ``keystead join`` has finished."""
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    is_joining = presence.exists(state / production.INSTALL_STAGING_DIRECTORY / join_hosts.JOIN_REQUEST_FILE)
    return presence.is_dir(state) and not is_joining and DataDirectory(state).read_installation() is not None


def read_domain_state(data: Path) -> DomainState:
    """Return the newest state of the domain that this host can verify; raises OperatorError."""
    return read_domain(DomainDocumentLocation(data=data)).state


def read_host_keys(root: Path) -> HostKeys:
    """Describe a host that has a link service, or that was restored from one that had; raises OperatorError."""
    data = existing_host.find_state_directory(root)
    configurations = existing_host.read_configurations(root)
    services = {}
    for service in OPERATOR_PERMISSION_BY_SERVICE:
        key_file = data / service_names.locate_operator_key(service)
        if service in {*configurations, service_names.HOST_LINK_SERVICE} and presence.exists(key_file):
            services[service] = signing.load_service_key(key_file).public_key.to_line()
    file = data / join_hosts.JOIN_REQUEST_FILE
    application = join_hosts.read_join_request(file)[0] if presence.exists(file) else None
    state = read_domain_state(data)
    name = configurations[service_names.COORDINATOR_SERVICE].name
    address = getattr(configurations.get(service_names.HOST_LINK_SERVICE), "address", "")
    keys = HostKeys(state.domain.hex(), name, address, services, application)
    if service_names.HOST_LINK_SERVICE in services and (listed := state.find_operator(keys.link.id)):
        return msgspec.structs.replace(keys, name=listed.name)
    join_hosts.read_link_configuration(root)  # its error says how to get a link
    return keys
