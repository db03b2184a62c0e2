"""A small KMIP client, with which ``keystead kmip import`` talks to both servers."""

import socket
import ssl
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.core.kmip import messages, ttlv
from keystead.core.kmip.constants import Operation, Reason, Tag
from keystead.core.kmip.messages import SUPPORTED_KMIP_VERSIONS, V1_0, V1_1, Version
from keystead.core.kmip.ttlv import Item
from keystead.errors import KmipError, NotFoundError, UnreachableError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.config.schema import KMIP_PORT
from keystead.host.pem_files import load_ca_bundle, load_certificate_chain

_TIMEOUT_SECONDS: Final = 60.0
_MAX_RESPONSE_BYTES: Final = 64 * 1024 * 1024
"""Enough for a million IDs from a server that cannot return them in pages."""


class ServerAccess(msgspec.Struct, frozen=True, kw_only=True):
    """A KMIP server, and a client's credentials for it."""

    address: str
    """``HOST`` or ``HOST:PORT``."""
    authority: Path | bytes
    """The certificates that verify the server, as a file or as PEM."""
    certificate: Path
    key: Path
    tls_name: str | None = None
    """The name in the server's certificate, if it is not the host."""


class KmipConnection:
    """Connects when it is first used. Methods raise KmipError for a refusal, and otherwise UnreachableError."""

    def __init__(self, access: ServerAccess) -> None:
        """Load the certificates; raises OperatorError."""
        self.address = _parse_address(access.address)
        self._access = access
        self._context = _load_context(access)
        self._socket: ssl.SSLSocket | None = None
        self._version = V1_1

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def negotiate_version(self) -> None:
        """Use the newest version that both sides support from now on."""
        try:
            listed = self.call(Operation.DISCOVER_VERSIONS, *[version.to_item() for version in SUPPORTED_KMIP_VERSIONS])
            offered = {Version.from_item(item) for item in listed.find_all(Tag.PROTOCOL_VERSION)}
        except KmipError:  # KMIP 1.0 lacks this operation
            offered = set()
        self._version = max(offered.intersection(SUPPORTED_KMIP_VERSIONS), default=V1_0)

    def call(self, operation: Operation, *fields: Item) -> Item:
        """Return the response payload of an operation, which must be safe to send twice."""
        request = messages.encode_request(self._version, operation, fields)
        while True:
            was_connected = self._socket is not None
            try:
                return messages.read_response(ttlv.decode(self._exchange(request)))
            except OSError as error:
                self.close()
                if not was_connected:  # some servers close the connection after each response
                    raise UnreachableError(
                        f"cannot talk to the KMIP server {self._access.address}: {error}",
                        f"check its address and CA, and that it accepts {self._access.certificate}; then repeat this; "
                        "if it is a Keystead, run there: "
                        f"{format_remote_command('kmip', 'add-client', 'NAME', '--certificate', 'FILE')}",
                    ) from None

    def _exchange(self, request: bytes) -> bytes:
        if self._socket is None:
            with socket.create_connection(self.address, _TIMEOUT_SECONDS) as plain:
                self._socket = self._context.wrap_socket(
                    plain, server_hostname=self._access.tls_name or self.address[0]
                )
        self._socket.sendall(request)
        header = _receive(self._socket, ttlv.HEADER_BYTES)
        tag, length = ttlv.read_header(header)
        if tag != Tag.RESPONSE_MESSAGE:
            raise ConnectionError("the response is not KMIP")
        if length > _MAX_RESPONSE_BYTES:
            self.close()
            raise KmipError(Reason.RESPONSE_TOO_LARGE, f"The response has {length} bytes.")
        return header + _receive(self._socket, length)


def _receive(connection: ssl.SSLSocket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = connection.recv(size - len(data))
        if not part:
            raise ConnectionError("the server has closed the connection")
        data += part
    return bytes(data)


def _parse_address(text: str) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{text}")
        if parts.hostname and parts.netloc == text and parts.hostname.encode("idna"):
            return parts.hostname, parts.port or KMIP_PORT
    except ValueError:
        pass
    raise UsageError(f"{text!r} is not the address of a server", "use HOST or HOST:PORT")


def _load_context(access: ServerAccess) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # KMIP clients usually pin the server's own certificate, and older servers offer only RSA key exchange.
    context.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_ciphers("DEFAULT")
    try:
        if isinstance(access.authority, bytes):
            context.load_verify_locations(cadata=access.authority.decode())
        else:
            load_ca_bundle(context, access.authority)
    except OSError as error:
        raise NotFoundError(f"cannot load the CA {access.authority!s}: {error}", "specify a PEM file") from None
    try:
        load_certificate_chain(context, access.certificate, access.key)
    except OSError as error:
        raise NotFoundError(
            f"cannot load the certificate {access.certificate} with the key {access.key}: {error}",
            "specify the client's own PEM files",
        ) from None
    return context
