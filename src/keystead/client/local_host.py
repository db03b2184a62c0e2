"""Reads the data directory of a Keystead on this computer. This is the only part of the client that needs Linux."""

from pathlib import Path
from urllib.parse import urlsplit

from keystead import errors
from keystead.client.profile import LOOPBACK_HOSTS, is_same_address, list_configured_endpoints, suggest_setup
from keystead.host import endpoint
from keystead.host.safe_paths import require_own_directory
from keystead.host.terminal import print_message


def read_url(data: Path) -> str:
    """Return the URL of the KMS API; raises OperatorError."""
    return endpoint.read_endpoint_file(data).url


def read_identity_url(data: Path) -> str | None:
    """Return the URL of the identity service, if there is one; raises OperatorError."""
    return endpoint.read_endpoint_file(data).identity or None


def find_other_endpoint(data: Path) -> str | None:
    """Return a URL in the user's AWS configuration that is not the one of this directory."""
    try:
        own_url = read_url(data)
    except OSError, errors.OperatorError:  # no service has ever run there, and this must not prevent a revocation
        return None
    others = [url for url in list_configured_endpoints() if not is_same_address(url, own_url)]
    # A load balancer has the name that the host gives to its clients, and may have another port.
    own_name = urlsplit(own_url).hostname
    return next((url for url in others if urlsplit(url).hostname != own_name or own_name in LOOPBACK_HOSTS), None)


def read_root_credentials(
    data: Path, configured_url: str | None, *, is_named: bool
) -> tuple[endpoint.Endpoint, endpoint.RootCredentials]:
    """Read the endpoint and the root user's access key from the directory of ``keystead up``; raises OperatorError.

    ``is_named`` says whether the user chose the directory.
    """
    if not endpoint.is_development_data_directory(data):
        raise errors.NotFoundError(
            f"there are no AWS credentials, and 'keystead up' has not run in {data}",
            "add --profile with the name from 'keystead access import', or --data. On a production host, "
            "'keystead access grant' writes a profile; for a trial, run 'make up'",
        )
    # Another user could plant a directory that points to their own endpoint, and would then know the data keys.
    require_own_directory(data)
    if not is_named:
        endpoint.require_started_by_this_user(data)
    local, root = endpoint.read_endpoint_file(data), endpoint.read_credentials(data)
    if configured_url not in {None, local.url}:
        raise errors.NotFoundError(f"there are no AWS credentials for the endpoint {configured_url}", suggest_setup())
    if root is None:
        raise errors.NotFoundError(
            f"the data directory {data} does not store an access key for the root user",
            endpoint.suggest_new_access_key(data),
        )
    print_message(f"no AWS credentials are configured; acting as the root user of {data}")
    return local, root
