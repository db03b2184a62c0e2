"""Keeps the optional services of a data directory that ``keystead init`` turns into a production host."""

from pathlib import Path

from msgspec.structs import replace

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision.changes import operator_keys
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.errors import OperatorError
from keystead.host import service_names as names
from keystead.host.config.production import DeploymentLayout
from keystead.host.terminal import print_message
from keystead.primitives import presence


def keep_existing_services(incoming: Path, options: HostOptions) -> HostOptions:
    """Return the options with the event reader and the identity service, if the data was used with them.

    The other services need settings that the data does not have, so the operator is told how to add them.
    """
    if options.layout != DeploymentLayout.SYSTEMD:  # Compose and the chart decide which services run
        return options
    # An interrupted command may have moved a service's files already.
    places = (incoming, options.state_directory)
    used = {path.parent.name for place in places for path in presence.glob(place, "*/*")}
    has_identity = _is_identity_service_listed(incoming, options.state_directory)
    # With the operator's certificate for the front end, the identity service needs another one.
    keeps_identity = options.identity or (has_identity and options.tls_cert is None)
    left_out = {
        names.IDENTITY_SERVICE: has_identity and not keeps_identity,
        names.STORAGE_SERVICE: names.STORAGE_SERVICE in used and options.object_store is None,
        names.KMIP_SERVICE: names.KMIP_SERVICE in used and options.kmip is None,
        names.AUDIT_ARCHIVER_SERVICE: names.AUDIT_ARCHIVER_SERVICE in used and not options.audit_archives,
        names.KEY_STORE_SERVICE: names.KEY_STORE_SERVICE in used,
    }
    for service in filter(left_out.get, left_out):
        print_message(
            f"this data was used with the {service} service, which the options do not set up",
            f"to add it, see: keystead host add-service {service} --help",
        )
    if keeps_identity and not options.identity:
        print_message(f"this data was used with roles, so the identity service will listen on {options.host} too")
    return replace(options, identity=keeps_identity, events=options.events or names.EVENT_READER_SERVICE in used)


def _is_identity_service_listed(incoming: Path, state: Path) -> bool:
    """Return whether the domain lists the identity service's key. ``make up`` also creates one that is not listed."""
    keys = [place / names.locate_operator_key(names.IDENTITY_SERVICE) for place in (incoming, state)]
    try:
        domain = read_domain(DomainDocumentLocation(data=incoming)).state
    except OperatorError:  # an interrupted command has moved the documents
        return any(presence.exists(key) for key in keys)
    return any(operator_keys.find_operator_of_key(key, domain) is not None for key in keys)
