"""The check of docs/how-to/tls.md, with an OpenSSL that is recent on every test machine."""

from tests.acceptance.clients.programs import BIN
from tests.hosts import pages

PAGE = "tls.md"
_OPENSSL = BIN.parent / "programs" / "bin" / "openssl"
(_COMMAND,) = pages.read_commands(PAGE, "Check the front end")
POST_QUANTUM_CHECK_COMMAND = pages.substitute(_COMMAND, {"openssl ": f"{_OPENSSL} "}) + " 2>&1"
CLASSICAL_CHECK_COMMAND = pages.substitute(POST_QUANTUM_CHECK_COMMAND, {"-groups X25519MLKEM768": "-groups X25519"})
(NEGOTIATED,) = pages.read_listings(PAGE, "Check the front end", "text")
(VERSION_CHECK,) = pages.read_commands(PAGE, "Get a recent OpenSSL")
