"""Signs in with a browser on another computer or phone: the device authorization grant (RFC 8628)."""

from collections.abc import Callable
from typing import Final

import msgspec

from keystead.admin.login import provider as providers
from keystead.admin.login.http_requests import send_form_request
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.terminal import print_to_terminal

_GRANT_TYPE: Final = "urn:ietf:params:oauth:grant-type:device_code"
_SLOW_DOWN_INCREMENT_SECONDS: Final = 5
"""Added to the polling interval when the provider responds with ``slow_down``."""


class DeviceAuthorizationResponse(msgspec.Struct, frozen=True):
    """The provider's response to a device authorization request."""

    device_code: str
    user_code: str
    verification_uri: str
    expires_in: int
    interval: int = 5
    """The polling interval in seconds."""


def sign_in(
    provider: providers.ProviderMetadata, client: providers.OidcClient, wait: Callable[[float], None]
) -> providers.TokenAnswer:
    """Have the user sign in on another device, and return the provider's tokens; raises OperatorError.

    ``wait`` sleeps for a number of seconds.
    """
    if not provider.device_authorization_endpoint:
        raise ForbiddenError(
            f"{client.issuer} does not support signing in on another device", "run the command where there is a browser"
        )
    response = send_form_request(
        provider.device_authorization_endpoint, {"scope": client.scope, **providers.build_client_parameters(client)}
    )
    refusal = providers.decode_response(response.body, providers.TokenAnswer, client)
    if refusal.error:
        raise providers.make_provider_error(client, refusal.error, refusal.error_description)
    device = providers.decode_response(response.body, DeviceAuthorizationResponse, client)
    if not print_to_terminal(f"open {device.verification_uri} and enter the code {device.user_code}"):
        raise ForbiddenError(
            "there is no terminal to show the sign-in code", "run the same command in a terminal first"
        )
    return _poll_for_tokens(provider, client, device, wait)


def _poll_for_tokens(
    provider: providers.ProviderMetadata,
    client: providers.OidcClient,
    device: DeviceAuthorizationResponse,
    wait: Callable[[float], None],
) -> providers.TokenAnswer:
    """Poll the token endpoint until the user has signed in."""
    form = {"grant_type": _GRANT_TYPE, "device_code": device.device_code}
    interval, waited = max(device.interval, 1), 0
    while waited < device.expires_in:
        wait(interval)
        waited += interval
        try:
            response = providers.request_tokens(provider, client, form)
        except UnreachableError:
            interval *= 2  # section 3.5
            continue
        if response.error == "slow_down":
            interval += _SLOW_DOWN_INCREMENT_SECONDS
        elif response.error != "authorization_pending":
            providers.parse_id_token(providers.require_id_token(response, client).id_token, client)
            return response
    raise ForbiddenError("the code expired before the sign-in was completed", "run the command again")
