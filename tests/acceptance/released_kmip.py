"""Sends the recorded KMIP requests of a released installation, with the certificates that its clients had."""

import ssl
import tomllib
from pathlib import Path
from types import SimpleNamespace

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Reason, Tag
from keystead.core.kmip.messages import Version
from keystead.primitives.server_certificates import select_anchors
from tests.acceptance.kmip_client import KmipClient
from tests.kmip_messages import make_batch_item

NOT_ADMITTED = "not admitted"


def replay_kmip_request(service, client_directory, fields):
    """Return the response's payload or the reason of the failure, in the form in which they were recorded."""
    directory = Path(client_directory)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The server's certificate will expire, so only its signature is checked.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(directory / "client.pem", directory / "client.key")
    if "ciphers" in fields:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(fields["ciphers"])
    pinned = (directory / fields.get("pinned", "ca.pem")).read_bytes()
    port = tomllib.loads((service.data / "run" / "kmip.toml").read_text())["port"]
    item = make_batch_item(fields["code"], *decode_fields(bytes.fromhex(fields["payload"])))
    try:
        with KmipClient(SimpleNamespace(host="127.0.0.1", port=port), Version(1, fields["minor"]), context) as client:
            assert select_anchors(
                pinned, ssl.DER_cert_to_PEM_cert(client.socket.getpeercert(binary_form=True)).encode()
            )
            (result,) = client.send(item)
    except ssl.SSLError, ConnectionError:
        return NOT_ADMITTED
    if result.reason is None:
        return describe_item(result.payload)
    if result.reason == Reason.AUTHENTICATION_NOT_SUCCESSFUL:
        return NOT_ADMITTED
    return f"Result Reason {result.reason}"


def decode_fields(content):
    header = Tag.REQUEST_PAYLOAD.to_bytes(3) + ttlv.ItemType.STRUCTURE.to_bytes(1) + len(content).to_bytes(4)
    return ttlv.decode(header + content).fields


def describe_item(item):
    """Return ``TYPE:VALUE``, or a structure's fields by tag. Attributes go by name and index, to allow new ones."""
    if isinstance(item.value, bytes):
        return f"{item.type:d}:{item.value.hex()}"
    if item.type != ttlv.ItemType.STRUCTURE:
        return f"{item.type:d}:{item.value}"
    described = {}
    for field in item.fields:
        if field.tag == Tag.ATTRIBUTE:
            name = field.require(Tag.ATTRIBUTE_NAME).as_text()
            index = field.find(Tag.ATTRIBUTE_INDEX)
            described[f"{name} {index.value if index else 0}"] = describe_item(field.require(Tag.ATTRIBUTE_VALUE))
        else:
            described.setdefault(f"{field.tag:06x}", []).append(describe_item(field))
    return described
