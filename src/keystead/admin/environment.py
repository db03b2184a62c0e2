"""``keystead env``: prints the environment variables that point AWS clients and Keystead's commands at this host."""

import os
import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from keystead.host import endpoint, terminal
from keystead.host.defaults import SHELL_DATA_VARIABLE
from keystead.host.safe_paths import read_shared_file
from keystead.output.result import Remark, Result
from keystead.primitives.tls import create_client_context

_CA_BUNDLE_VARIABLE: Final = "AWS_CA_BUNDLE"
_CERTIFICATE_PATTERN: Final = re.compile(rb"-BEGIN CERTIFICATE-+([^-]+)")
_HANDSHAKE_TIMEOUT_SECONDS: Final = 2.0


def show_environment(data: Path) -> Result:
    """Return the variables as shell commands."""
    remarks: list[Remark] = []
    variables = endpoint.build_client_environment(data.resolve())
    variables[SHELL_DATA_VARIABLE] = str(data.resolve())
    # The user's bundle applies to every AWS service, so replacing it would break the connections to the others.
    if bundle := os.environ.get(_CA_BUNDLE_VARIABLE):
        if _CA_BUNDLE_VARIABLE in variables:
            variables[_CA_BUNDLE_VARIABLE] = bundle
        remarks += _warn_if_distrusted(endpoint.read_endpoint_file(data.resolve()), Path(bundle))
    if "AWS_ACCESS_KEY_ID" not in variables:
        remarks.append(Remark(f"the root user's access key is not kept here: {endpoint.suggest_new_access_key(data)}"))
    return Result(report=variables, lines=terminal.format_export_commands(variables), remarks=remarks)


def _warn_if_distrusted(server: endpoint.Endpoint, bundle: Path) -> Iterator[Remark]:
    warning = f"warning: your {_CA_BUNDLE_VARIABLE} is kept, but {bundle} does not trust {server.url}"
    if server.ca_bundle:
        needed, trusted = _read_certificates(Path(server.ca_bundle)), _read_certificates(bundle)
        # A part of the trust file is enough, if it is the part for the front end.
        if not needed <= trusted and (needed.isdisjoint(trusted) or _is_certificate_rejected(server, bundle)):
            yield Remark(warning, [f"append {server.ca_bundle} to it, or unset the variable and repeat this"])
    elif server.url.startswith("https:") and _is_certificate_rejected(server, bundle):
        yield Remark(warning, ["append the certificate of the authority that signed Keystead's"])


def _read_certificates(path: Path) -> set[bytes]:
    with suppress(OSError):
        return {b"".join(text.split()) for text in _CERTIFICATE_PATTERN.findall(read_shared_file(path))}
    return set()


def _is_certificate_rejected(server: endpoint.Endpoint, bundle: Path) -> bool:
    """Try a handshake with this host's front end; return False if it does not run."""
    url = urlsplit(server.url)
    try:
        context = create_client_context(cafile=str(bundle))
    except OSError:
        return True
    context.check_hostname = False  # only the authority is in question, and nothing is sent
    try:
        with socket.create_connection((server.host or url.hostname, url.port or 0), _HANDSHAKE_TIMEOUT_SECONDS) as tcp:
            context.wrap_socket(tcp).close()
    except OSError as error:
        return isinstance(error, ssl.SSLCertVerificationError)
    return False
