"""Stores and reads KMIP objects, and probes the TLS handshake of the KMIP service."""

import os
import socket
import ssl

from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient, create_tls_context
from tests.acceptance.kmip_setup import KmipClientFiles


def register_secret(client: KmipClient, value: bytes) -> str:
    """Store a password under a name that follows from it, and return its identifier."""
    return client.store(kmip.make_register_item(kmip.PASSWORD, value, kmip.make_attribute("Name", value.hex())))


def locate_by_name(client: KmipClient, name: str) -> list[str]:
    """Return the identifiers of the objects with a name."""
    return client.locate(kmip.make_attribute("Name", name))


def store_secret(files: KmipClientFiles) -> dict[str, bytes]:
    """Store a random secret, and return it by its identifier."""
    with KmipClient(files) as client:
        value = os.urandom(32)
        return {register_secret(client, value): value}


def read_all_objects(files: KmipClientFiles) -> dict[str, bytes]:
    """Return every secret that Locate lists. Fails unless each can be read, and found by its name."""
    with KmipClient(files) as client:
        objects = {identifier: client.get(identifier) for identifier in client.locate()}
        for identifier, value in objects.items():
            assert locate_by_name(client, value.hex()) == [identifier]
        return objects


def is_rejected(files: KmipClientFiles) -> bool:
    """Return whether the service ends the TLS handshake of a client that trusts it."""
    context = create_tls_context(files)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # in TLS 1.3, a client learns this only after the handshake
    with socket.create_connection((files.host, files.port), timeout=30) as connection:
        try:
            context.wrap_socket(connection, server_hostname=files.host).close()
        except ssl.SSLCertVerificationError:
            raise
        except ssl.SSLError, ConnectionError:
            return True
    return False
