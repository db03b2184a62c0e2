"""``keystead reencrypt``: replaces encrypted files with new ones that have the same plaintext."""

import io
import os
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from keystead import errors
from keystead.client import files, messages, streams
from keystead.client.connection import connect, explain_service_errors
from keystead.client.kms_client import KmsClient
from keystead.client.output_file import create_output_file
from keystead.host import terminal
from keystead.host.access_lists import copy_access_list
from keystead.host.client_options import ConnectionOptions


class Changes(msgspec.Struct, frozen=True, kw_only=True):
    """How the new files differ from the old ones. Whatever is empty is kept."""

    keys: Sequence[str]
    context: Mapping[str, str]
    removed_context: Sequence[str]
    mode: int | None


class FileResult(msgspec.Struct, frozen=True):
    """One entry of ``keystead reencrypt --json``."""

    file: str
    keys: Sequence[str] = ()
    error: str = ""


class _PlaintextReader:
    """Passes the output of a decryption to an encryption. It reports the end only after the signature has verified."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        # This authenticates the header, before any request goes to the keys that a forger may have put there.
        self._buffer = io.BytesIO(next(chunks, b""))

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes; raises the errors of the decryption."""
        if self._buffer.tell() == len(self._buffer.getvalue()):
            self._buffer = io.BytesIO(next(self._chunks, b""))
        return self._buffer.read(size)


def reencrypt_files(connection: ConnectionOptions, names: Sequence[str], changes: Changes, *, as_json: bool) -> int:
    """Re-encrypt each file, even if others fail; then raises the kind of OperatorError that came first."""
    files.require_unreserved_context([*changes.context, *changes.removed_context])
    changes = msgspec.structs.replace(changes, keys=files.expand_key_names(changes.keys))
    terminal.reopen_closed_standard_streams()
    results: list[FileResult] = []
    failures: list[errors.OperatorError] = []
    with connect(connection) as client:
        for number, name in enumerate(names, 1):
            position = f"[{number}/{len(names)}] {name}"
            try:
                arns = _reencrypt_file(client, name, changes)
            except errors.OperatorError as error:
                terminal.print_message(f"{position} failed: {error.problem}", error.next_step)
                results.append(FileResult(name, error=error.problem))
                failures.append(error)
                if isinstance(error, errors.UnreachableError):  # each further file would wait for a timeout
                    results += [FileResult(skipped, error="not tried") for skipped in names[number:]]
                    break
            else:
                terminal.print_message(f"{position} is re-encrypted with {', '.join(arns)}")
                results.append(FileResult(name, arns))
    if as_json:
        terminal.print_json(results)
    if failures:
        count = sum(bool(result.error) for result in results)
        raise type(failures[0])(
            f"{count} of {len(names)} files were not re-encrypted", "keep their keys, and try these files again"
        )
    return terminal.ExitStatus.DONE


def _reencrypt_file(client: KmsClient, name: str, changes: Changes) -> list[str]:
    """Replace one file, and return the ARNs of its keys; raises OperatorError."""
    if name == streams.STANDARD_STREAM_ARGUMENT or streams.is_stream(name):
        raise errors.UsageError("it is not a regular file", "save the encrypted data in a file first")
    try:
        with streams.open_source(name) as source, explain_service_errors(client):
            return _replace_file(client, source, Path(name).resolve(), changes)
    except errors.FormatError as error:
        raise errors.OperatorError(str(error), "the file is unchanged; check it, and any --context") from None


def _replace_file(client: KmsClient, source: streams.CountingSource, path: Path, changes: Changes) -> list[str]:
    original = os.fstat(source.descriptor)
    header = messages.read_header(source)
    source.rewind()
    if header.other_providers and not changes.keys:
        raise errors.ForbiddenError(
            f"it also has a key of {', '.join(header.other_providers)}, which cannot be kept",
            "to give that key up, name the new keys with --key",
        )
    plaintext = _PlaintextReader(messages.decrypt_stream(source, messages.DataKeyProvider(client, (), {})))
    kept = {name: value for name, value in header.context.items() if name not in changes.removed_context}
    context = {**kept, **changes.context}
    keys = messages.DataKeyProvider(client, changes.keys or _put_generator_first(client, header.keys, context), context)
    try:
        with create_output_file(path, overwrite=True, advice="") as target:
            _copy_permissions(source.descriptor, target.fileno(), changes.mode)
            files.write_with_progress(messages.encrypt_stream(plaintext, keys), source, target)
            source.close()  # Windows cannot replace an open file
            _require_unchanged(path, original)
    except errors.ServiceError:
        if not changes.keys:
            terminal.print_message(f"not every key of {path} can be kept; to give one up, name the others with --key")
        raise
    if original.st_nlink > 1:
        terminal.print_message(f"warning: the other hard links to {path} keep the old content, and need the old keys")
    return keys.key_arns


def _put_generator_first(client: KmsClient, arns: list[str], context: Mapping[str, str]) -> list[str]:
    """Start with a key that may generate the data key. A header does not say which did, and others may only encrypt."""
    if len(arns) == 1:
        return arns
    for arn in arns:
        try:
            client.request("GenerateDataKey", KeyId=arn, KeySpec="AES_256", EncryptionContext=context, DryRun=True)
        except errors.ServiceError as error:
            if error.code == "DryRunOperationException":
                return [arn, *(other for other in arns if other != arn)]
    return arns


def _copy_permissions(source: int, target: int, mode: int | None) -> None:
    """Keep the file readable for the same users; raises OSError if this user cannot do that."""
    if sys.platform != "win32":
        old, new = os.fstat(source), os.fstat(target)
        if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
            os.fchown(target, old.st_uid, old.st_gid)
        copy_access_list(source, target)
        os.fchmod(target, stat.S_IMODE(old.st_mode) if mode is None else mode)


def _require_unchanged(path: Path, original: os.stat_result) -> None:
    now = path.stat()
    if (now.st_ino, now.st_size, now.st_mtime_ns) != (original.st_ino, original.st_size, original.st_mtime_ns):
        raise errors.ForbiddenError("another program has changed it meanwhile", "try again when that has finished")
