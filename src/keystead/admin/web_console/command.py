"""``keystead console``: checks the AWS profile, prints single-use login links, and serves until interrupted."""

import signal
from contextlib import suppress
from importlib.util import find_spec

import msgspec

from keystead.admin.web_console.server import Server
from keystead.admin.web_console.sessions import Sessions
from keystead.errors import NotFoundError, OperatorError
from keystead.host.optional_packages import installation
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, print_message, try_show
from keystead.primitives.randomness import SystemRandomness


def serve_console(profile_name: str | None, port: int, *, as_json: bool) -> int:
    """Serve the console until Ctrl-C; raises OperatorError."""
    if find_spec("botocore") is None:
        raise NotFoundError("the console needs botocore", f"install it: {installation('console', 'botocore')}")
    from keystead.admin.web_console.profile import Profile  # noqa: PLC0415 - it needs botocore

    profile = Profile(profile_name)
    caller = profile.caller()
    try:
        server = Server(port, profile)
    except OSError as error:
        raise OperatorError(f"cannot listen on port {port}: {error.strerror}", "choose another --port") from None

    def print_link(secret: str) -> None:
        link = f"{server.origin}/#link={secret}"
        try_show(msgspec.json.encode({"link": link}).decode() if as_json else link)

    with server, suppress(KeyboardInterrupt):
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        print_message(
            f"the console acts as {caller.arn} at {caller.endpoint}, until Ctrl-C",
            "open the last link in a browser on this computer; each link works once, and then a new one appears",
        )
        server.sessions = Sessions(SystemRandomness(), HostClock(), print_link)
        server.serve_forever()
    return Exit.DONE
