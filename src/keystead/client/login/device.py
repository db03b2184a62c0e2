"""Signs in with a browser on another computer or phone: the device authorization grant (RFC 8628)."""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from keystead.client.login import provider as providers
from keystead.core.ports import Randomness
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.terminal import print_to_terminal

_GRANT_TYPE: Final = "urn:ietf:params:oauth:grant-type:device_code"
_SLOW_DOWN_INCREMENT_SECONDS: Final = 5
"""Added to the polling interval when the provider responds with ``slow_down``."""


class DeviceAuthorizationResponse(msgspec.Struct, frozen=True):
    """The provider's response to a device authorization request."""

    device_code: str
    user_code: str
    expires_in: int
    verification_uri: str = ""
    verification_url: str = ""
    """Google's name for ``verification_uri``."""
    interval: int = 5
    """The polling interval in seconds."""


class DeviceSignIn(msgspec.Struct, frozen=True, tag=True):
    """A sign-in that waits for the user to enter the code. ``repr`` omits the secrets."""

    device: DeviceAuthorizationResponse
    verifier: str
    """The PKCE verifier; empty if the provider does not demand PKCE."""

    def __repr__(self) -> str:
        return "DeviceSignIn()"


def begin_sign_in(
    provider: providers.ProviderMetadata, client: providers.OidcClient, randomness: Randomness
) -> tuple[DeviceSignIn, str]:
    """Request a sign-in code from the identity provider, and show it; raises OperatorError.

    Returns the state needed to finish signing in, and an instruction to show to the user.
    """
    if not provider.device_authorization_endpoint:
        raise ForbiddenError(
            f"{client.issuer} does not support signing in on another device", "run the command where there is a browser"
        )
    verifier, (body, refusal) = "", _request_device_code(provider, client, {})
    # PKCE is not part of RFC 8628, so it is sent only if the provider rejects the plain request, as Keycloak can.
    if refusal.error == "invalid_request":
        verifier = providers.generate_secret(randomness)
        body, refusal = _request_device_code(provider, client, providers.build_code_challenge(verifier))
    if refusal.error:
        raise providers.make_provider_error(client, refusal.error, refusal.error_description)
    device = providers.decode_response(body, DeviceAuthorizationResponse, client)
    page = device.verification_uri or device.verification_url
    if not page:
        raise ForbiddenError(f"{client.issuer} did not say where to enter the code", "sign in without --device")
    instruction = f"open {page} and enter the code {device.user_code}"
    if not print_to_terminal(instruction):
        raise ForbiddenError(
            "there is no terminal to show the sign-in code",
            "sign in by running the same command in a terminal, then try again here",
        )
    return DeviceSignIn(device, verifier), instruction


def _request_device_code(
    provider: providers.ProviderMetadata, client: providers.OidcClient, challenge: Mapping[str, str]
) -> tuple[bytes, providers.TokenAnswer]:
    """Request a device code from the provider; return the raw response body, and its OAuth error fields if any."""
    form = {"scope": client.scope, **providers.build_client_parameters(client), **challenge}
    body = providers.send_to_provider(provider.device_authorization_endpoint, form, client)
    return body, providers.decode_response(body, providers.TokenAnswer, client)


def finish_sign_in(
    provider: providers.ProviderMetadata,
    client: providers.OidcClient,
    pending: DeviceSignIn,
    wait: Callable[[float], None],
) -> providers.TokenAnswer:
    """Poll the token endpoint until the user has signed in, and return the tokens; raises OperatorError.

    ``wait`` sleeps for a number of seconds.
    """
    device = pending.device
    form = {"grant_type": _GRANT_TYPE, "device_code": device.device_code}
    if pending.verifier:
        form["code_verifier"] = pending.verifier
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
