"""Completes a host that was installed by hand, following the documentation of version 0.1.0.

Its services run, but operator commands need files that only ``keystead init`` creates. All of these can be derived from
the host's configuration.
"""

from pathlib import Path

from keystead.admin import placing, up
from keystead.errors import FormatError, OperatorError, SealError
from keystead.host import configuration, endpoint, production, role_configuration, roles
from keystead.host.data_directory import INSTALLATION, RUN, DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.persistence.engine import is_url
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import SealedCredentials


def adopt(root: Path) -> Installation | None:
    """Return the host's installation record, creating it and the data directory links if missing.

    Returns None if no host is installed under ``root``.
    """
    state = placing.inside(root, production.STATE)
    found = DataDirectory(state).installation()
    if found is not None and (state / RUN).exists():
        return found
    directory = placing.inside(root, production.CONFIGURATION)
    files = directory / f"{roles.COORDINATOR}.toml", directory / f"{roles.CRYPTOGRAPHY}.toml"
    if not all(file.exists() for file in files) or not (state / roles.operator_key_file(roles.COORDINATOR)).exists():
        return found
    front_end = configuration.load(files[1], role_configuration.CryptographyConfiguration)
    modules = tuple(sorted(file.stem for file in directory.glob("module-*.toml")))
    placing.make_data_directory(state, modules, _endpoint(front_end, root))
    installation = found or _installation(front_end, state)
    HostDisk(state, public=True).write(str(INSTALLATION), configuration.dump(installation).encode())
    return installation


def _installation(front_end: role_configuration.CryptographyConfiguration, state: Path) -> Installation:
    region = front_end.regions[0]
    return Installation(
        account_id=_account(state),
        region=region.region,
        domain=region.domain,
        repository=region.repository if is_url(region.repository) else None,
    )


def _account(state: Path) -> str:
    """Return the account ID of the root user; raises OperatorError."""
    try:
        register = SealedCredentials(HostDisk(state / roles.AUTHENTICATION), SystemRandomness()).register
        return register[0].arn.split(":")[4]
    except (FormatError, SealError, IndexError) as error:
        raise OperatorError(f"cannot read the identity store: {error}", "restore its directory from a backup") from None


def _endpoint(front_end: role_configuration.CryptographyConfiguration, root: Path) -> endpoint.Endpoint:
    """Return the endpoint at which the front end serves clients."""
    certificate = front_end.tls_cert
    names = () if certificate is None else up.names_in(placing.inside(root, Path(certificate)))
    scheme = "http" if certificate is None else "https"
    url = f"{scheme}://{up.known_as(front_end.host, names)}:{front_end.port}"
    return endpoint.Endpoint(url, front_end.regions[0].region, front_end.host, endpoint.SEPARATED)
