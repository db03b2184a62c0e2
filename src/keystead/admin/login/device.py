"""Signs in with a browser on another computer or phone: the device authorization grant (RFC 8628)."""

from collections.abc import Callable
from typing import Final

import msgspec

from keystead.admin.login import provider as providers
from keystead.admin.login.web import ask
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.terminal import tell_person

_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"
_SLOWER: Final = 5
"""Added to the polling interval when the provider responds with ``slow_down``."""


class DeviceAnswer(msgspec.Struct, frozen=True):
    """The provider's response to a device authorization request."""

    device_code: str
    user_code: str
    verification_uri: str
    expires_in: int
    interval: int = 5
    """The polling interval in seconds."""


def sign_in(
    provider: providers.Provider, client: providers.Client, wait: Callable[[float], None]
) -> providers.TokenAnswer:
    """Have the user sign in on another device, and return the provider's tokens; raises OperatorError.

    ``wait`` sleeps for a number of seconds.
    """
    if not provider.device_authorization_endpoint:
        raise ForbiddenError(
            f"{client.issuer} does not support signing in on another device", "run the command where there is a browser"
        )
    answer = ask(provider.device_authorization_endpoint, {"scope": client.scope, **providers.identified(client)})
    refusal = providers.decoded(answer.body, providers.TokenAnswer, client)
    if refusal.error:
        raise providers.refused(client, refusal.error, refusal.error_description)
    device = providers.decoded(answer.body, DeviceAnswer, client)
    if not tell_person(f"open {device.verification_uri} and enter the code {device.user_code}"):
        raise ForbiddenError(
            "there is no terminal to show the sign-in code", "run the same command in a terminal first"
        )
    return _answer(provider, client, device, wait)


def _answer(
    provider: providers.Provider, client: providers.Client, device: DeviceAnswer, wait: Callable[[float], None]
) -> providers.TokenAnswer:
    """Poll the token endpoint until the user has signed in."""
    form = {"grant_type": _GRANT, "device_code": device.device_code}
    interval, waited = max(device.interval, 1), 0
    while waited < device.expires_in:
        wait(interval)
        waited += interval
        try:
            answer = providers.ask_for_tokens(provider, client, form)
        except UnreachableError:
            interval *= 2  # section 3.5
            continue
        if answer.error == "slow_down":
            interval += _SLOWER
        elif answer.error != "authorization_pending":
            providers.claims_of(providers.require_id_token(answer, client).id_token, client)
            return answer
    raise ForbiddenError("the code expired before the sign-in was completed", "run the command again")
