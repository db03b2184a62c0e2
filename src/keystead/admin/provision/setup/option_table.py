"""The setting that each option of ``keystead init`` and ``join`` stands for."""

from typing import NamedTuple

from keystead.admin.provision.setup.host_options import HostOptions
from keystead.host import service_names as names


class Choice(NamedTuple):
    """An option with its value, and the service that it sets up."""

    option: str
    service: str
    field: str = ""
    """The field of the service's configuration, if the value is written there."""
    value: object = ()

    @property
    def words(self) -> list[str]:
        """The value as on a command line, where each word repeats the option."""
        return list(map(str, self.value if isinstance(self.value, tuple | list) else [self.value]))


def list_given_choices(options: HostOptions) -> list[Choice]:
    """Return the options that the operator has chosen. Everything else is inherited, or has its default."""
    store, kmip = options.object_store, options.kmip
    choices = (
        Choice("--host", names.FRONT_END_SERVICE, "host", options.host),
        Choice("--port", names.FRONT_END_SERVICE, "port", options.port),
        Choice("--public-name", names.FRONT_END_SERVICE, "", options.public_name),
        Choice("--tls-name", names.FRONT_END_SERVICE, "", options.tls_names),
        Choice("--tls-cert", names.FRONT_END_SERVICE, "tls_cert", options.tls_cert),
        Choice("--tls-key", names.FRONT_END_SERVICE, "tls_key", options.tls_key),
        Choice("--events", names.EVENT_READER_SERVICE),
        Choice("--issuer-host", names.JWKS_FETCHER_SERVICE, "hosts", options.issuer_hosts),
        Choice("--audit-archive", names.AUDIT_ARCHIVER_SERVICE, "destinations", options.audit_archives),
        Choice("--audit-keep", names.AUDIT_ARCHIVER_SERVICE, "", options.audit_keep if options.audit_archives else ()),
        Choice("--object-store", names.STORAGE_SERVICE, "object_store", store and store.url),
        Choice("--object-store-credentials", names.STORAGE_SERVICE, "", store and store.credentials),
        Choice("--identity", names.IDENTITY_SERVICE),
        Choice("--identity-name", names.IDENTITY_SERVICE, "names", options.identity_names),
        Choice("--identity-tls-cert", names.IDENTITY_SERVICE, "tls_cert", options.identity_tls_cert),
        Choice("--identity-tls-key", names.IDENTITY_SERVICE, "tls_key", options.identity_tls_key),
        Choice("--kmip", names.KMIP_SERVICE),
        Choice("--kmip-port", names.KMIP_SERVICE, "port", kmip and kmip.port),
        Choice("--kmip-tls-name", names.KMIP_SERVICE, "", kmip and kmip.tls_names),
        Choice("--kmip-tls-cert", names.KMIP_SERVICE, "tls_cert", kmip and kmip.tls_cert),
        Choice("--kmip-tls-key", names.KMIP_SERVICE, "tls_key", kmip and kmip.tls_key),
    )
    return [choice for choice in choices if choice.option in options.given]
