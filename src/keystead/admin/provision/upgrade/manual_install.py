"""Completes a host that was installed by hand, following the documentation of version 0.1.0.

Its services run, but operator commands need files that only ``keystead init`` creates. All of these can be derived from
the host's configuration.
"""

from pathlib import Path

from keystead.admin.provision.setup import install_files
from keystead.errors import FormatError, OperatorError, SealError
from keystead.host import endpoint, service_names
from keystead.host.config import production, schema, toml_io
from keystead.host.data_directory import INSTALLATION_FILE, RUN_DIRECTORY, DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore


def complete_manual_install(root: Path) -> Installation | None:
    """Return the host's installation record, creating it and the data directory links if missing.

    Returns None if no host is installed under ``root``.
    """
    state = install_files.prepend_root_directory(root, production.STATE_DIRECTORY)
    existing = DataDirectory(state).read_installation()
    if existing is not None and presence.exists(state / RUN_DIRECTORY):
        return existing
    directory = install_files.prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    files = (
        directory / f"{service_names.COORDINATOR_SERVICE}.toml",
        directory / f"{service_names.FRONT_END_SERVICE}.toml",
    )
    if not all(presence.exists(file) for file in files) or not presence.exists(
        state / service_names.locate_operator_key(service_names.COORDINATOR_SERVICE)
    ):
        return existing
    front_end = toml_io.load(files[1], schema.CryptographyConfiguration)
    modules = tuple(sorted(file.stem for file in presence.glob(directory, "module-*.toml")))
    unknown = endpoint.Endpoint("", front_end.regions[0].region, isolation=endpoint.SEPARATE_USERS_ISOLATION)
    install_files.link_data_directory(state, modules, endpoint.derive_from_configuration(unknown, directory))
    installation = existing or _build_installation_record(front_end, state)
    HostDisk(state, public=True).write(str(INSTALLATION_FILE), toml_io.dump(installation).encode())
    return installation


def _build_installation_record(front_end: schema.CryptographyConfiguration, state: Path) -> Installation:
    region = front_end.regions[0]
    return Installation(
        account_id=_read_first_account_id(state),
        region=region.region,
        domain=region.domain,
        repository=region.repository if is_postgresql_url(region.repository) else None,
    )


def _read_first_account_id(state: Path) -> str:
    """Return the account ID of the root user; raises OperatorError."""
    try:
        identities = CredentialStore(
            HostDisk(state / service_names.AUTHENTICATION_SERVICE), SystemRandomness()
        ).identities
        return identities[0].arn.split(":")[4]
    except (FormatError, SealError, IndexError) as error:
        raise OperatorError(f"cannot read the identity store: {error}", "restore its directory from a backup") from None
