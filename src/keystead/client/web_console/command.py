"""``keystead console``: checks the AWS profile, prints single-use login links, and serves until interrupted."""

import signal
from contextlib import suppress
from functools import partial

import msgspec

from keystead.client.connection import create_client
from keystead.client.web_console.identities import connect_to_iam
from keystead.client.web_console.server import ConsoleServer
from keystead.client.web_console.sessions import SessionStore
from keystead.errors import OperatorError
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.terminal import print_message, try_print_lines
from keystead.primitives.randomness import SystemRandomness


def serve_console(options: ConnectionOptions, port: int, *, as_json: bool) -> None:
    """Serve the console until Ctrl-C; raises OperatorError."""
    profile = create_client(options, user_agent="keystead-console")
    caller = profile.get_caller_identity()
    try:
        server = ConsoleServer(port, profile, partial(connect_to_iam, options, profile))
    except OSError as error:
        raise OperatorError(f"cannot listen on port {port}: {error.strerror}", "choose another --port") from None

    def print_link(secret: str) -> None:
        link = f"{server.origin}/#link={secret}"
        try_print_lines(msgspec.json.encode({"link": link}).decode() if as_json else link)

    with server, suppress(KeyboardInterrupt):
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        print_message(
            f"the console acts as {caller.arn} at {caller.endpoint}, until Ctrl-C",
            "open the last link in a browser on this computer; each link works once, and then a new one appears",
        )
        server.sessions = SessionStore(SystemRandomness(), HostClock(), print_link)
        server.serve_forever()
