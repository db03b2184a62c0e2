"""Creates the boto3 clients: one for the operations of AWS KMS, and one for Keystead's own."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, TypeAlias
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import NoRegionError
from botocore.loaders import Loader

Client: TypeAlias = Any
"""A boto3 client, whose methods are made at run time."""

_MODELS: Final = str(Path(__file__).with_name("models"))
_SERVICE_NAME: Final = "keystead-client"
"""Not ``keystead``, so that it never meets a model that ``keystead client-model`` has installed."""
_AWS_DOMAINS: Final = (".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws", ".amazonwebservices.com.cn")
_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
_SETUP_ADVICE: Final = "set AWS_PROFILE to the profile that keystead access grant wrote"


def create_clients(session: boto3.Session) -> tuple[Client, Client]:
    """Return both clients for the session's KMS endpoint; raises ValueError if plaintexts could go astray."""
    try:
        kms = session.client("kms")
    except NoRegionError:
        raise ValueError(f"no region is set for Keystead: {_SETUP_ADVICE}, or set AWS_DEFAULT_REGION") from None
    endpoint = kms.meta.endpoint_url
    _require_safe_endpoint(endpoint)
    _require_credentials_of_profile(session)
    if urlsplit(endpoint).scheme != "https":
        # boto3 would hand even a request for this computer to HTTP_PROXY, unencrypted.
        kms = session.client("kms", config=Config(proxies={}))
    proxies = kms.meta.config.proxies
    # The service validates every request. botocore would miss the items that ``speed_up_batches`` sets aside.
    config = Config(signature_version=kms.meta.config.signature_version, parameter_validation=False, proxies=proxies)
    with _add_own_model(session):
        return kms, session.client(_SERVICE_NAME, endpoint_url=endpoint, config=config)


def _require_safe_endpoint(endpoint: str) -> None:
    """The service cannot refuse in time: the first request already has a plaintext."""
    url = urlsplit(endpoint)
    if (url.hostname or "").endswith(_AWS_DOMAINS):
        raise ValueError(
            f"no endpoint is set for Keystead, so plaintexts would go to {endpoint}: "
            f"{_SETUP_ADVICE}, or set AWS_ENDPOINT_URL_KMS"
        )
    if url.scheme != "https" and url.hostname not in _LOOPBACK_HOSTS:
        raise ValueError(f"plaintexts would reach {endpoint} unencrypted: use an endpoint that begins with https://")


def _require_credentials_of_profile(session: boto3.Session) -> None:
    """boto3 prefers the variables of ``keystead env`` to AWS_PROFILE, which would put real tenants into a trial."""
    credentials = session.get_credentials()
    if session.profile_name == "default" or credentials is None or credentials.method != "env":
        return
    settings = session._session.get_scoped_config()  # noqa: SLF001 - boto3 has no public way to a profile
    if settings.get("aws_access_key_id") not in {None, credentials.access_key}:
        raise ValueError(
            f"AWS_ACCESS_KEY_ID and the profile {session.profile_name} have different credentials: "
            "use a shell without the variables of keystead env, or unset AWS_PROFILE"
        )


@contextmanager
def _add_own_model(session: boto3.Session) -> Iterator[None]:
    """Give the session another loader within the block, because its own remembers which services exist."""
    components = session._session  # noqa: SLF001 - boto3 has no public way to its botocore session
    loader = components.get_component("data_loader")
    components.register_component("data_loader", Loader(extra_search_paths=[_MODELS]))
    try:
        yield
    finally:
        components.register_component("data_loader", loader)


def get_error_code(error: Exception) -> str:
    """Return the code of a service's error; empty for any other error."""
    response = getattr(error, "response", None) or {}
    return str(response.get("Error", {}).get("Code", ""))
