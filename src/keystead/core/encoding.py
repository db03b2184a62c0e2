"""The two encodings: MessagePack for messages and records, deterministic CBOR for signed, long-lived documents.

Both formats allow several encodings of one value, and msgspec ignores extra array elements. The decoders accept only
the bytes that the encoders would produce, so authenticated bytes have exactly one meaning.
"""

from collections.abc import Callable, Iterator, Mapping
from io import BytesIO
from typing import Annotated, Any, Final, NoReturn

import cbor2
import msgspec
from msgspec import Meta

from keystead.core.ports import Buffer
from keystead.errors import FormatError
from keystead.identifiers import DomainId, ModuleId, OperatorId

_encoder: Final = msgspec.msgpack.Encoder()
Bytes16 = Annotated[bytes, Meta(min_length=16, max_length=16)]
Bytes32 = Annotated[bytes, Meta(min_length=32, max_length=32)]
Bytes64 = Annotated[bytes, Meta(min_length=64, max_length=64)]
ModuleIdField = Annotated[ModuleId, Meta(min_length=16, max_length=16)]
OperatorIdField = Annotated[OperatorId, Meta(min_length=16, max_length=16)]
DomainIdField = Annotated[DomainId, Meta(min_length=32, max_length=32)]
Milliseconds = Annotated[int, Meta(ge=0, lt=2**53)]
"""Milliseconds since the Unix epoch."""
MAX_READ_CALLS_PER_CBOR_DOCUMENT: Final = 100_000
"""Limit on the reads to decode one document. A CBOR item takes one to three reads. A domain token would reach the limit
with about 10,000 module keys in its history.
"""
CBOR_TIMESTAMP_TAG: Final = 1
MAX_DOCUMENT_BYTES: Final = 4 * 1024 * 1024


class StrictCodec[T]:
    """MessagePack codec for one type or a union of tagged types. Accepts only the canonical encoding."""

    def __init__(self, kind: object, name: str, write: Callable[[T], bytes] = _encoder.encode) -> None:
        """``name`` appears in errors, such as "a proof"; ``write`` replaces the default encoder."""
        self._decoder: msgspec.msgpack.Decoder[T] = msgspec.msgpack.Decoder(kind)
        self._name = name
        self._write = write

    def encode(self, value: T) -> bytes:
        """Return the canonical encoding."""
        return self._write(value)

    def decode(self, encoded: Buffer) -> T:
        """Decode a value; raises FormatError unless the bytes are its canonical encoding.

        The error message never quotes the input.
        """
        try:
            value = self._decoder.decode(encoded)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise FormatError(f"not {self._name}") from None
        # Stops malleability: an attacker cannot append hidden fields, or give one value several digests.
        if self._write(value) != bytes(encoded):  # comparing a memoryview is 30 times slower
            raise FormatError(f"not the canonical form of {self._name}")
        return value


def build_default_omitting_encoder(kind: type[msgspec.Struct], min_fields: int) -> Callable[[Any], bytes]:
    """Return an encoder that omits trailing fields with default values, but always writes the first ``min_fields``.

    Values that use no newer field therefore stay readable by earlier versions.
    """
    defaults = [field.default for field in msgspec.structs.fields(kind)]

    def write(value: msgspec.Struct) -> bytes:
        fields = msgspec.structs.astuple(value)
        size = len(fields)
        while size > min_fields and fields[size - 1] == defaults[size - 1]:
            size -= 1
        return _encoder.encode(fields[:size])

    return write


def _reject_cbor_tag(*_: object) -> NoReturn:
    raise ValueError("CBOR tags are not allowed")


class _CborTagRejecter(Mapping[int, Callable[..., object]]):
    """Rejects CBOR tags. With shared values (tags 28 and 29), 300 bytes could expand to 2^40 rules."""

    def __init__(self, kept_tag: int | None = None) -> None:
        self._kept_tag = kept_tag

    def __getitem__(self, tag: int) -> Callable[..., object]:
        if tag == self._kept_tag:
            return lambda value, _: cbor2.CBORTag(tag, value)
        return _reject_cbor_tag

    def __iter__(self) -> Iterator[int]:
        return iter(())

    def __len__(self) -> int:
        return 0


_DOCUMENT_OPTIONS: Final = {"semantic_decoders": _CborTagRejecter(), "allow_indefinite": False}
_CLIENT_OPTIONS: Final = {"semantic_decoders": _CborTagRejecter(CBOR_TIMESTAMP_TAG), "max_depth": 32}


class _ReadLimitedStream(BytesIO):
    """A stream that limits the number of reads, because 4 MB of tiny lists would take seconds and 350 MB to decode."""

    def __init__(self, encoded: bytes) -> None:
        super().__init__(encoded)
        self._remaining_reads = MAX_READ_CALLS_PER_CBOR_DOCUMENT

    def seekable(self) -> bool:
        """Return False, so that the decoder does not read ahead."""
        return False

    def read(self, size: int | None = -1) -> bytes:
        """Return the next bytes; raises ValueError at the limit."""
        self._remaining_reads -= 1
        if self._remaining_reads < 0:
            raise ValueError("too many CBOR items")
        return super().read(size)


def load_cbor(encoded: bytes, description: str, *, any_keys: bool = False) -> Any:  # noqa: ANN401, the caller converts it
    """Decode a CBOR value; raises FormatError, whose message contains ``description`` but none of the data.

    Map keys must be strings or bytes unless ``any_keys`` is set. Other key types let an attacker force hash collisions,
    so that decoding 4 MB takes minutes. A caller that sets ``any_keys`` must therefore limit the size of the input.
    """
    return _load_cbor(encoded, description, strict_hashable_types=not any_keys, **_DOCUMENT_OPTIONS)


def load_cbor_of_client(encoded: bytes) -> object:
    """Decode the body of a request like ``load_cbor``, but accept indefinite lengths, and timestamps as ``CBORTag``."""
    return _load_cbor(encoded, "a request", strict_hashable_types=True, **_CLIENT_OPTIONS)


def _load_cbor(encoded: bytes, description: str, **options: Any) -> object:  # noqa: ANN401 - those of cbor2
    # The limited stream is five times slower, so short documents do without it.
    source = BytesIO(encoded) if len(encoded) <= MAX_READ_CALLS_PER_CBOR_DOCUMENT else _ReadLimitedStream(encoded)
    try:
        value = cbor2.load(source, allow_duplicate_keys=False, **options)
    except cbor2.CBORError, ValueError, TypeError, RecursionError, OverflowError:
        raise FormatError(f"not {description}") from None
    # Trailing bytes could smuggle data that another parser would interpret.
    if source.tell() != len(encoded):
        raise FormatError(f"more than {description}")
    return value


class DocumentCodec[Document: msgspec.Struct]:
    """Encodes and decodes documents of one purpose and version. ``kind`` is an array-like Struct."""

    def __init__(
        self, kind: type[Document], purpose: str, version: int, shorten: Callable[[list[Any]], None] = lambda _: None
    ) -> None:
        """``shorten`` removes newer fields that are empty, because documents of earlier versions lack them."""
        self._kind = kind
        self._purpose = purpose
        self._version = version
        self._shorten = shorten

    def encode(self, value: Document) -> bytes:
        """Return the canonical encoding."""
        fields = list(msgspec.to_builtins(value, builtin_types=(bytes,)))
        self._shorten(fields)
        return cbor2.dumps([self._purpose, self._version, *fields], canonical=True)

    def decode(self, encoded: bytes) -> Document:
        """Decode a document; raises FormatError unless the bytes are its canonical encoding."""
        # Bounds the memory and time that unauthenticated input can consume.
        if len(encoded) > MAX_DOCUMENT_BYTES:
            raise FormatError(f"too long to be a {self._purpose}")
        loaded = load_cbor(encoded, f"a {self._purpose}")
        try:
            _, _, *fields = loaded
            value = msgspec.convert(fields, type=self._kind, builtin_types=(bytes,))
            same = self.encode(value) == encoded
        except cbor2.CBORError, msgspec.ValidationError, ValueError, TypeError, RecursionError, OverflowError:
            raise FormatError(f"not a {self._purpose}") from None
        # Re-encoding also checks purpose and version, so a document signed for one purpose cannot be replayed as
        # another. It also stops an attacker from giving one document two hashes.
        if not same:
            raise FormatError(f"not a {self._purpose} of version {self._version} in its one encoding")
        return value
