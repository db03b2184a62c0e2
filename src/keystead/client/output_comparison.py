"""Compares an output that exists with what ``encrypt`` or ``decrypt`` would write, so that both can be repeated."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from keystead import errors
from keystead.client import messages, streams
from keystead.client.connection import explain_service_errors
from keystead.client.input_files import InputFile
from keystead.client.many_files import OVERWRITE_ADVICE, is_fatal

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient


class Comparison:
    """Compares inputs with their encrypted outputs."""

    def __init__(self, client: KmsClient, arns: Sequence[str], context: Mapping[str, str], *, force: bool) -> None:
        self._client, self._arns, self._context, self._force = client, arns, context, force
        self._was_denied = False
        """With --force, one denial is enough, so that a job that may only encrypt does not fill the audit trail."""

    def is_encryption_of(self, source: streams.CountingSource, output: InputFile) -> bool:
        """Return whether the output stays. Without ``--force``, raises OperatorError unless it is known to match."""
        try:
            with explain_service_errors(self._client):
                self._require_match(source, output)
        except errors.OperatorError as error:
            if is_fatal(error) or not self._force:
                raise
            source.rewind()
            return False
        return True

    def _require_match(self, source: streams.CountingSource, output: InputFile) -> None:
        """Raise ForbiddenError unless the output decrypts to the source, with exactly these keys and this context."""
        may_decrypt = not (self._force and self._was_denied)
        with output.open() as existing:
            try:
                header = messages.read_header(existing)
                if set(header.keys) != set(self._arns) or header.other_keys or header.context != self._context:
                    raise _build_mismatch_error(output, "has other keys or another context")
                existing.rewind()
                plaintext = messages.decrypt_stream(existing, messages.DataKeyProvider(self._client, self._arns, {}))
                if may_decrypt and not _has_content(source, plaintext):
                    raise _build_mismatch_error(output, "has other content")
            except errors.FormatError:
                raise _build_mismatch_error(output, "is damaged or not encrypted") from None
            except errors.ServiceError as error:
                if error.code != "AccessDeniedException":
                    raise
                may_decrypt, self._was_denied = False, True
        if not may_decrypt:
            raise _build_mismatch_error(output, "cannot be compared without the permission kms:Decrypt")


class Plaintext:
    """The chunks of a decrypted file. It is decrypted a second time only after more than one chunk was read."""

    def __init__(self, source: streams.CountingSource, keys: messages.DataKeyProvider) -> None:
        self._source, self._keys = source, keys
        self._rest = messages.decrypt_stream(source, keys)
        self._first = next(self._rest, b"")
        self._is_used = False

    def __iter__(self) -> Iterator[bytes]:
        """Start from the beginning; raises the errors of the decryption."""
        if self._is_used:
            self._source.rewind()
            yield from messages.decrypt_stream(self._source, self._keys)
        else:
            yield self._first
            self._is_used = True
            yield from self._rest


def is_plaintext(output: InputFile, plaintext: Plaintext, *, force: bool) -> bool:
    """Return whether the output stays. Without ``force``, raises OperatorError unless it is known to match."""
    try:
        with output.open() as content:
            if not _has_content(content, iter(plaintext)):
                raise _build_mismatch_error(output, "has other content")
    except errors.OperatorError:
        if not force:
            raise
        return False
    return True


def _has_content(source: streams.CountingSource, chunks: Iterator[bytes]) -> bool:
    return all(source.read_up_to(len(chunk)) == chunk for chunk in chunks) and not source.read(1)


def _build_mismatch_error(output: InputFile, reason: str) -> errors.ForbiddenError:
    return errors.ForbiddenError(f"{output.name} already exists, and {reason}", OVERWRITE_ADVICE)
