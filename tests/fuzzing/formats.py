"""Checks that each value has exactly one encoding, in Keystead's own formats and OpenSSH public keys."""

import json
import pkgutil
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import cbor2
import msgspec

import keystead.core
from keystead.core.encoding import DocumentCodec, StrictCodec
from keystead.core.keys import attachments, metadata
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore, decode_any_blob
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.errors import FormatError, RecordError
from keystead.primitives import openssh

_ROOT = Path(__file__).parents[2]
_VECTORS = (*_ROOT.glob("spec/vectors/*.json"), *_ROOT.glob("tests/releases/*/messages.json"))


def _list_codecs():
    """Yield every codec of the core, in the order of its modules."""
    for module in pkgutil.walk_packages(keystead.core.__path__, "keystead.core."):
        for value in vars(import_module(module.name)).values():
            if isinstance(value, StrictCodec | DocumentCodec):
                yield value.decode, value.encode


_FORMATS = (
    *dict.fromkeys(_list_codecs()),
    (metadata.decode_metadata, metadata.encode_metadata),
    (attachments.decode_tags, attachments.encode_tags),
    (attachments.decode_aliases, attachments.encode_aliases),
    (attachments.decode_grants, attachments.encode_grants),
    (decode_any_blob, lambda blob: blob.encode()),
    (CiphertextFromKeyStore.decode, CiphertextFromKeyStore.encode),
    *[(lambda encoded, kind=kind: Envelope.decode(encoded, kind), Envelope.encode) for kind in SealedContentType],
    (openssh.OperatorPublicKey.from_wire, openssh.OperatorPublicKey.to_wire),
)


def _extract_blobs(value):
    """Yield all bytes in a file of vectors, and those inside of them."""
    if isinstance(value, str):
        with suppress(ValueError):
            yield from _extract_blobs(bytes.fromhex(value))
    elif isinstance(value, bytes) and value:
        # Some messages begin with their kind and version, and end with a signature.
        yield from (value, value[1:], value[2:], value[1:-64])
        for load in (cbor2.loads, msgspec.msgpack.decode):
            with suppress(ValueError, cbor2.CBORError):
                loaded = load(value)
                yield from _extract_blobs(loaded) if isinstance(loaded, list) else ()
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _extract_blobs(item)


def _reencode(number, encoded):
    """Decode and encode again; return None if the input was rejected."""
    decode, encode = _FORMATS[number]
    try:
        value = decode(encoded)
    except FormatError, RecordError:
        return None
    return encode(value)


def check(data):
    """Check one input, whose first byte chooses the format."""
    if data:
        assert _reencode(data[0] % len(_FORMATS), data[1:]) in (None, data[1:])


class Seeds:
    """Each test vector, once for every format that decodes it. That takes seconds, so an import does not do it."""

    def __iter__(self):
        blobs = (blob for file in sorted(_VECTORS) for blob in _extract_blobs(json.loads(file.read_text())) if blob)
        for blob in dict.fromkeys(blobs):
            yield from (bytes((number,)) + blob for number in range(len(_FORMATS)) if _reencode(number, blob) == blob)
