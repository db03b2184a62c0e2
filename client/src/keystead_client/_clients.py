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
_AWS_DOMAINS: Final = (".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws")
_SETUP_ADVICE: Final = "set AWS_PROFILE to the profile that keystead access grant wrote"


def create_clients(session: boto3.Session) -> tuple[Client, Client]:
    """Return both clients for the session's KMS endpoint; raises ValueError if that is unset or belongs to AWS."""
    try:
        kms = session.client("kms")
    except NoRegionError:
        raise ValueError(f"no region is set for Keystead: {_SETUP_ADVICE}, or set AWS_DEFAULT_REGION") from None
    endpoint = kms.meta.endpoint_url
    if (urlsplit(endpoint).hostname or "").endswith(_AWS_DOMAINS):
        raise ValueError(
            f"no endpoint is set for Keystead, so plaintexts would go to {endpoint}: "
            f"{_SETUP_ADVICE}, or set AWS_ENDPOINT_URL_KMS"
        )
    # The service validates every request. botocore would miss the items that ``speed_up_batches`` sets aside.
    config = Config(signature_version=kms.meta.config.signature_version, parameter_validation=False)
    with _add_own_model(session):
        return kms, session.client(_SERVICE_NAME, endpoint_url=endpoint, config=config)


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
