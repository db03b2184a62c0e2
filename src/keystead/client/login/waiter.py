"""Waits for the user to finish a sign-in, in a process of its own.

The AWS SDK for Go kills a credential process after 60 seconds, which is often less than a person needs. The waiting
process survives that and caches the tokens, so the next command succeeds. It inherits the lock of the cache.
On Windows, which can pass on neither that lock nor the listening sockets, the command itself waits.
"""

import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import msgspec

from keystead.client.login import browser, device
from keystead.client.login.cache import LoginCache
from keystead.client.login.provider import OidcClient, ProviderMetadata, TokenAnswer
from keystead.errors import ForbiddenError, OperatorError, UnreachableError
from keystead.host.terminal import print_json

_ERROR_TYPES: Final = {kind.__name__: kind for kind in (ForbiddenError, UnreachableError)}


class PendingSignIn(msgspec.Struct, frozen=True):
    """Everything that the waiting process needs. It is passed on standard input, because it contains secrets."""

    provider: ProviderMetadata
    client: OidcClient
    flow: browser.BrowserSignIn | device.DeviceSignIn
    cache_directory: str
    cache_key: tuple[str, ...]


class _SignInFailure(msgspec.Struct, frozen=True):
    kind: str
    problem: str
    next_step: str


def wait_for_sign_in(pending: PendingSignIn, cache: LoginCache) -> TokenAnswer:
    """Complete the sign-in, and cache and return the tokens; raises OperatorError."""
    wait = _finish_sign_in if sys.platform == "win32" else _wait_in_helper_process
    return wait(pending, cache)


def _wait_in_helper_process(pending: PendingSignIn, cache: LoginCache) -> TokenAnswer:
    listeners = pending.flow.listeners if isinstance(pending.flow, browser.BrowserSignIn) else ()
    ended = subprocess.run(  # noqa: S603 - this module, with no arguments from outside
        # Without -P, Python would import modules from the current directory, which may be an untrusted checkout.
        [sys.executable, "-P", "-m", __name__],
        input=msgspec.json.encode(pending),
        capture_output=True,  # an AWS client waits until every process has closed the command's own output
        pass_fds=(*cache.lock_descriptors, *listeners),
        check=False,
    )
    if ended.returncode == 0 and ended.stdout:
        failure = msgspec.json.decode(ended.stdout, type=_SignInFailure)
        error_type = _ERROR_TYPES.get(failure.kind, OperatorError)
        raise error_type(failure.problem, failure.next_step)
    tokens = cache.read(TokenAnswer, *pending.cache_key) if ended.returncode == 0 else None
    if tokens is None:
        raise OperatorError(
            f"the process that waited for the sign-in ended with status {ended.returncode}",
            f"check that {pending.cache_directory} is writable, and run the command again",
        )
    return tokens


def _finish_sign_in(pending: PendingSignIn, cache: LoginCache) -> TokenAnswer:
    if isinstance(pending.flow, browser.BrowserSignIn):
        tokens = browser.finish_sign_in(pending.provider, pending.client, pending.flow)
    else:
        tokens = device.finish_sign_in(pending.provider, pending.client, pending.flow, time.sleep)
    cache.write(tokens, *pending.cache_key)
    return tokens


def _run_helper_process(pending: PendingSignIn) -> None:
    try:
        _finish_sign_in(pending, LoginCache(Path(pending.cache_directory)))
    except OperatorError as error:
        print_json(_SignInFailure(type(error).__name__, error.problem, error.next_step))


if __name__ == "__main__":
    _run_helper_process(msgspec.json.decode(sys.stdin.buffer.read(), type=PendingSignIn))
