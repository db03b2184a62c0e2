"""The listening socket and the TLS certificate of a service for clients.

Under ``keystead up``, the outermost process (the watchdog) keeps the socket open. While a front end restarts,
connections therefore wait in the socket's queue instead of being refused.
"""

import errno
import ipaddress
import socket
import ssl
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.clock import HostClock
from keystead.host.pem_files import load_certificate_chain
from keystead.host.small_files import read_certificate_file
from keystead.host.terminal import print_message

ALL_ADDRESSES: Final = "::"
"""Linux accepts both IPv6 and IPv4 connections at this address, unless net.ipv6.bindv6only is set."""
_BIND_RETRY_DELAY_SECONDS: Final = 0.1
_DOCUMENTATION_HINT: Final = "see docs/how-to/tls.md"


def is_loopback(host: str) -> bool:
    """Return whether only this host can reach a listen address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def require_tls_unless_loopback(host: str, *, tls: bool) -> None:
    """Raise ForbiddenError if plain HTTP could be reached from another host."""
    if not tls and not is_loopback(host):
        raise ForbiddenError(
            f"the service needs TLS because {host} can be reached from other hosts",
            "specify --tls-cert and --tls-key, or listen on 127.0.0.1",
        )


def is_name_covered(name: str, names: Sequence[str]) -> bool:
    """Return whether a certificate for ``names`` is valid for a host. A wildcard stands for exactly one label."""
    label, _, parent = name.lower().partition(".")
    return label not in {"", "*"} and any(listed.lower() in {name.lower(), f"*.{parent}"} for listed in names)


def choose_public_host_name(host: str, names: Sequence[str], preferred: str = "", fallback: str = "") -> str:
    """Return the host name for client URLs: if possible, one for which a certificate for ``names`` is valid."""
    for name in (preferred, host, *names, fallback, socket.gethostname()):
        if is_name_covered(name, names):
            return name
    try:
        is_wildcard_address = ipaddress.ip_address(host).is_unspecified
    except ValueError:
        is_wildcard_address = False
    return "localhost" if is_wildcard_address else host


def format_url(host: str, port: int, certificate: Path | str | None) -> str:
    """Return the URL at which clients reach a service. The scheme is HTTPS if ``certificate`` is set."""
    return f"{'http' if certificate is None else 'https'}://{f'[{host}]' if ':' in host else host}:{port}"


def resolve_listen_address(host: str) -> str:
    """Return the address to bind. ``::`` stands for all addresses, even if the kernel was started without IPv6."""
    return "0.0.0.0" if host == ALL_ADDRESSES and not socket.has_dualstack_ipv6() else host  # noqa: S104


def bind_listener(
    host: str, port: int, next_step: str = "choose another address with --host and --port", timeout_seconds: float = 0.0
) -> socket.socket:
    """Return a listening socket, waiting up to ``timeout_seconds`` for a port that is in use.

    Raises OperatorError if the port stays in use, permission is denied, or the address is not this host's.
    ``next_step`` is the hint in that error.
    """
    host = resolve_listen_address(host)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    deadline = time.monotonic() + timeout_seconds
    while True:
        try:
            listener.bind((host, port))
            listener.listen(2048)
        except OSError as error:
            if error.errno == errno.EADDRINUSE and time.monotonic() < deadline:
                time.sleep(_BIND_RETRY_DELAY_SECONDS)
                continue
            listener.close()
            raise OperatorError(_describe_bind_error(error, host, port), next_step) from None
        return listener


def open_listener(inherited: int | None, host: str, port: int) -> socket.socket:
    """Return a service's listening socket, which may be an inherited descriptor. Raises like ``bind_listener``."""
    if inherited is None:
        return bind_listener(host, port)
    try:
        return socket.socket(fileno=inherited)
    except OSError as error:
        raise OperatorError(
            f"file descriptor {inherited} is not a socket: {error.strerror}",
            "remove the configuration field 'listener', or pass a socket to the process",
        ) from None


def _describe_bind_error(error: OSError, host: str, port: int) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"port {port} on {host} is taken"
    if error.errno == errno.EACCES:
        return f"this user may not listen on port {port}"
    return f"cannot listen on {host} port {port}: {error.strerror or error}"


class ReloadableCertificate:
    """A TLS certificate and its key that can be reloaded at runtime. It belongs to one event loop."""

    def __init__(self, certificate: str, key: str) -> None:
        """Load both files; raises OperatorError."""
        self._files = (certificate, key)
        self._file_versions = _stat_certificate_files(self._files)
        self.context = load_tls_context(*self._files)
        """The context for the server. Its SNI callback switches each new connection to the newest certificate."""
        self._chain = read_certificate_file(certificate)
        self._newest_context = self.context
        self.context.sni_callback = self._select_context

    def refresh(self) -> bool:
        """Reload the files if they have changed, and return whether they had.

        Raises OperatorError if they are unusable; the previous certificate then stays in use.
        """
        versions = _stat_certificate_files(self._files)
        if versions == self._file_versions:
            return False
        context = load_tls_context(*self._files)
        require_current_certificate(Path(self._files[0]))
        self._newest_context = context
        self._chain = read_certificate_file(self._files[0])
        self._file_versions = versions
        return True

    def collect_samples(self) -> tuple[Sample, Sample]:
        """Return the expiry and the lifetime of the certificate in the chain that expires first."""
        from keystead.primitives.certificates import read_validity  # noqa: PLC0415 - not needed to serve

        expires, lifetime = read_validity(self._chain)
        return metrics.CERTIFICATE_EXPIRY_METRIC.sample(expires), metrics.CERTIFICATE_LIFETIME_METRIC.sample(lifetime)

    def _select_context(self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _: ssl.SSLContext) -> None:
        """Give a new connection the newest certificate. Called whether or not the client sends a server name."""
        connection.context = self._newest_context


def load_certificate(certificate: str | None, key: str | None) -> ReloadableCertificate | None:
    """Return a service's certificate, or None for plain HTTP; raises OperatorError."""
    if certificate is None and key is None:
        return None
    if certificate is None or key is None:
        raise OperatorError("TLS needs a certificate and its key", "give both tls_cert and tls_key")
    return ReloadableCertificate(certificate, key)


def require_current_certificate(file: Path) -> None:
    """Raise ForbiddenError if a certificate in the file has expired, or is not valid yet."""
    if problem := _describe_invalid_period(file):
        raise ForbiddenError(problem, "use a current certificate, or correct this host's clock")


def check_certificate_period(file: Path, *, is_new: bool) -> None:
    """Refuse a new certificate that is not current; raises ForbiddenError.

    One that is already in use only gets a warning, because a refusal would stop a restart or a restore.
    """
    if is_new:
        require_current_certificate(file)
    elif problem := _describe_invalid_period(file):
        print_message(f"warning: {problem}", f"replace the file; {_DOCUMENTATION_HINT}")


def _describe_invalid_period(file: Path) -> str:
    from keystead.primitives.certificates import describe_invalid_period  # noqa: PLC0415 - not needed to serve

    try:
        problem = describe_invalid_period(read_certificate_file(file), HostClock().now())
    except OSError:  # loading the certificate reports that
        return ""
    return problem and f"clients will reject {file}: a certificate in it {problem}"


def _stat_certificate_files(files: Sequence[str]) -> list[tuple[int, int, int]]:
    """Return a value that changes when the files are replaced or modified, or when links point elsewhere."""
    try:
        statuses = [Path(file).stat() for file in files]
    except OSError as error:
        raise _build_certificate_error(files, f"{error.filename}: {error.strerror}") from None
    return [(status.st_ino, status.st_size, status.st_mtime_ns) for status in statuses]


def load_tls_context(certificate: str, key: str) -> ssl.SSLContext:
    """Return a server's TLS context, for TLS 1.2 or newer."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)  # noqa: TID251 - it verifies no certificate
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])

    def reject_passphrase() -> NoReturn:  # otherwise OpenSSL prompts on the terminal
        raise OperatorError(
            f"the key {key} has a passphrase",
            f"save it without a passphrase: openssl pkey -in {key} -out FILE; {_DOCUMENTATION_HINT}",
        )

    try:
        load_certificate_chain(context, certificate, key, reject_passphrase)
    except ssl.SSLError as error:
        mismatch = error.reason == "KEY_VALUES_MISMATCH"
        why = (
            "the key belongs to another certificate than the first in the file" if mismatch else "they are not both PEM"
        )
        raise _build_certificate_error((certificate, key), why) from None
    except OSError as error:
        raise _build_certificate_error((certificate, key), f"{error.filename}: {error.strerror}") from None
    return context


def _build_certificate_error(files: Sequence[str], why: str) -> OperatorError:
    certificate, key = files
    return OperatorError(
        f"cannot use the certificate {certificate} with the key {key}: {why}", f"check both; {_DOCUMENTATION_HINT}"
    )
