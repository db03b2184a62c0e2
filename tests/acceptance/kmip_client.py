"""A KMIP client that sends exactly the messages that a test builds with ``tests.kmip_messages``."""

import socket
import ssl

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Operation
from keystead.core.kmip.messages import V1_4
from tests import kmip_messages as kmip

TIMEOUT_SECONDS = 60


def create_tls_context(files):
    context = ssl.create_default_context(cafile=files.authority)
    context.load_cert_chain(files.certificate, files.key)
    return context


class KmipClient:
    """One connection. ``files`` has the host, port, certificate, key and authority of a client."""

    def __init__(self, files, version=V1_4, context=None, session=None, address=None, source=None):
        """``address`` is where to connect if the host's name does not resolve. ``source`` is the local address."""
        self.version = version
        with socket.create_connection(
            (address or files.host, files.port), TIMEOUT_SECONDS, source and (source, 0)
        ) as plain:
            context = context or create_tls_context(files)
            self.socket = context.wrap_socket(plain, server_hostname=files.host, session=session)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def exchange(self, data):
        """Send bytes, and return the next message; raises OSError if the server has closed the connection."""
        self.socket.sendall(data)
        header = self._read(ttlv.HEADER_BYTES)
        return header + self._read(ttlv.read_header(header)[1])

    def send(self, *items, version=None, header=()):
        """Send a batch, and return its results, which must have the request's version."""
        version = version or self.version
        answered, results = kmip.decode_response(
            self.exchange(kmip.encode_request(*items, version=version, header=header))
        )
        assert answered == version
        return results

    def call(self, item, **options):
        """Return the response payload of an operation that must succeed."""
        (result,) = self.send(item, **options)
        assert result.reason is None, result.message
        return result.payload

    def call_for_result_reason(self, item, **options):
        """Return the Result Reason of an operation."""
        (result,) = self.send(item, **options)
        return result.reason

    def store(self, item, **options):
        """Return the ID that Create or Register returns."""
        (identifier,) = kmip.read_identifiers(self.call(item, **options))
        return identifier

    def apply(self, operation, identifier, *fields, **options):
        """Return the response payload of an operation on an object."""
        return self.call(kmip.make_batch_item(operation, kmip.make_unique_identifier(identifier), *fields), **options)

    def get(self, identifier):
        return kmip.read_material(self.apply(Operation.GET, identifier))

    def get_attributes(self, identifier, *names, **options):
        payload = self.apply(Operation.GET_ATTRIBUTES, identifier, *kmip.make_attribute_names(*names), **options)
        return kmip.read_attributes(payload)

    def locate(self, *fields, **options):
        return kmip.read_identifiers(self.call(kmip.make_batch_item(Operation.LOCATE, *fields), **options))

    def _read(self, size):
        data = b""
        while len(data) < size:
            part = self.socket.recv(size - len(data))
            if not part:
                raise ConnectionError("the server has closed the connection")
            data += part
        return data
