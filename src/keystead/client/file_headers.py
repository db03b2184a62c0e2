"""``keystead inspect``: shows the keys, their versions and the context of encrypted files, without decrypting them."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from keystead import errors
from keystead.client import messages, streams
from keystead.client.connection import connect
from keystead.client.input_files import Exclusions, InputFile
from keystead.client.key_names import ALIAS_PREFIX
from keystead.client.kms_client import KmsClient
from keystead.client.many_files import REPEAT_ADVICE, describe_skipped, search_paths
from keystead.core.printable import TYPOGRAPHIC_CHARACTERS, escape_unprintable
from keystead.host.client_options import ConnectionOptions
from keystead.output.coverage import Coverage, Unread, add_failure, add_unfinished
from keystead.output.result import Fields, Paths, Remark, Result

ENCRYPTED_SUFFIXES: Final = (".enc", ".encrypted")
"""That of ``keystead encrypt``, and that of the AWS Encryption CLI."""
PLAIN_FILE_REASON: Final = "not encrypted, or damaged"
_SMALL_CIPHERTEXT_NOTE: Final = "is a result of Encrypt, which does not record its context"
_MESSAGE_STARTS: Final = (b"\x01\x80", b"\x02\x04\x78", b"\x02\x05\x78", b"AYAB", b"AYAD", b"AgR4", b"AgV4")
"""How messages of the AWS Encryption SDK begin, in binary and in Base64."""


class FileSearch:
    """The headers of the named files, and of all encrypted files below the named directories."""

    def __init__(self) -> None:
        self.headers: dict[str, messages.Header] = {}
        self.small_ciphertexts: list[str] = []
        self.skipped: list[str] = []
        """The files in directories that have no valid header."""
        self.failures: dict[str, errors.OperatorError] = {}

    def read(self, paths: Sequence[str], exclude: Sequence[str]) -> None:
        """Read all that can be read; raises NotFoundError if there is nothing to read."""
        search = search_paths(paths, Exclusions(exclude))
        self.failures |= {file.name: error for file, error in search.failures}
        for file in search.files:
            self._read_file(file.name, is_named=file.is_named)
        if not (self.headers or self.failures):  # as for a share that is not mounted
            raise errors.NotFoundError(f"there is no encrypted file in {', '.join(paths)}", "check the path")

    def _read_file(self, file: str, *, is_named: bool) -> None:
        try:
            self.headers[file] = self._read_header(file)
        except errors.OperatorError as error:
            self.failures[file] = error
        except errors.FormatError as error:
            if is_named or file.endswith(ENCRYPTED_SUFFIXES) or begins_like_message(file):
                self.failures[file] = errors.OperatorError(
                    f"cannot inspect {streams.describe_source(file)}: {error}",
                    "name only encrypted files" if is_named else "restore it, decode its Base64, or use --exclude",
                )
            else:
                self.skipped.append(file)

    def _read_header(self, file: str) -> messages.Header:
        with streams.open_source(file) as source:
            if file != streams.STANDARD_STREAM_ARGUMENT and source.size:
                if small := messages.read_small_ciphertext(source):
                    key_id, version = small
                    self.small_ciphertexts.append(file)
                    return messages.Header([key_id], [], {}, key_versions={key_id: version})
                source.rewind()
            return messages.read_header(source)


def begins_like_message(file: str) -> bool:
    """Return whether a file begins like a message of the AWS Encryption SDK; False if it cannot be read."""
    with suppress(errors.OperatorError), streams.open_source(file) as source:
        return source.read(max(map(len, _MESSAGE_STARTS))).startswith(_MESSAGE_STARTS)
    return False


def is_plain_file(file: InputFile) -> bool:
    """Return whether a file in a directory is not encrypted. One that seems damaged, or cannot be read, may be."""
    if file.is_named or file.name.endswith(ENCRYPTED_SUFFIXES) or begins_like_message(file.name):
        return False
    with suppress(errors.OperatorError), streams.open_source(file.name) as source:
        return messages.read_small_ciphertext(source) is None
    return False


class OutdatedFiles(msgspec.Struct, frozen=True):
    """The output of ``keystead inspect --outdated --json``."""

    outdated: list[str]
    encrypted_files: int
    skipped: list[str]
    coverage: Coverage


def list_outdated_files(connection: ConnectionOptions, paths: Sequence[str], exclude: Sequence[str]) -> Result:
    """Return the files that are under an old version of a key. The status is WAITING if some may be missing."""
    search = FileSearch()
    search.read(paths, exclude)
    with connect(connection) as client:
        newest = _fetch_versions(client, {arn for header in search.headers.values() for arn in header.key_versions})
    report = find_outdated_files(search, newest)
    count = len(report.outdated)
    verdict = f"{count} of {report.encrypted_files} encrypted files are under an old version of their key"
    return Result(
        report=report,
        headlines=[Remark(f"not all files could be checked; so far, {verdict}" if report.coverage.unread else verdict)],
        lines=[Paths(report.outdated)],
        remarks=[
            *_describe_escaped_paths(report.outdated),
            *describe_skipped(report.skipped, PLAIN_FILE_REASON),
            *report.coverage.list_remarks(),
        ],
        status=report.coverage.status,
    )


def _describe_escaped_paths(paths: Sequence[str]) -> Iterator[Remark]:
    if escaped := [path for path in paths if escape_unprintable(path, TYPOGRAPHIC_CHARACTERS) != path]:
        yield Remark(
            f"warning: {len(escaped)} of these names have control characters or are not UTF-8, and are printed with "
            f"escapes, such as {escaped[0]}",
            ["read them from --json, or re-encrypt their whole directory"],
        )


def find_outdated_files(search: FileSearch, newest: Mapping[str, int]) -> OutdatedFiles:
    """Compare each file with the current versions of its keys. What cannot be compared never counts as current."""
    outdated = set()
    unread = [Unread(failure.problem, failure.next_step) for failure in search.failures.values()]
    for file, header in search.headers.items():
        if not header.keys:
            providers = ", ".join(header.other_providers)
            unread.append(
                Unread(f"{file} names no KMS key, only {providers}", "check it with the program that wrote it")
            )
        for arn in header.keys:
            version = header.key_versions.get(arn)
            if version is None:
                unread.append(Unread(f"{arn} is not a key of Keystead", "see docs/how-to/move-from-aws.md"))
            elif arn not in newest:
                advice = "check --region, that the key exists, and that you have kms:ListKeyRotations"
                unread.append(Unread(f"the current version of {arn} could not be read", advice))
            elif version > newest[arn]:
                unread.append(Unread(f"{file} needs version {version}, which {arn} lacks", "check that it decrypts"))
            elif version < newest[arn]:
                outdated.add(file)
    coverage = Coverage("old key versions", sorted(newest), list(dict.fromkeys(unread)))
    return OutdatedFiles(sorted(outdated), len(search.headers), search.skipped, coverage)


def inspect_files(connection: ConnectionOptions | None, paths: Sequence[str], exclude: Sequence[str]) -> Result:
    """Return the header of each file, even if others fail. Without a connection, the result has no text."""
    search = FileSearch()
    search.read(paths, exclude)
    entries = [(file, header, "") for file, header in search.headers.items()]
    entries += [(file, messages.Header([], [], {}), error.problem) for file, error in search.failures.items()]
    failures = list(search.failures.values())
    result = Result(
        report=[{"file": file, **msgspec.structs.asdict(header), "error": error} for file, header, error in entries],
        lines=list(_describe_headers(connection, search.headers)) if connection and search.headers else [],
        remarks=[
            *(Remark(f"{file} {_SMALL_CIPHERTEXT_NOTE}") for file in search.small_ciphertexts),
            *describe_skipped(search.skipped, PLAIN_FILE_REASON),
            *(Remark(error.problem, [error.next_step]) for error in (failures if search.headers else failures[:-1])),
        ],
    )
    if not search.headers:
        return add_failure(result, failures[-1])
    problem = f"{len(failures)} of {len(entries)} files were not inspected"
    return add_unfinished(result, [Unread(problem, REPEAT_ADVICE)] if failures else [])


def _describe_headers(connection: ConnectionOptions, headers: Mapping[str, messages.Header]) -> Iterator[Fields]:
    names, newest = _fetch_names_and_versions(connection, {arn for header in headers.values() for arn in header.keys})
    for file, header in headers.items():
        yield Fields(
            {
                "file": [file],
                "keys": [f"{names[arn]} ({arn})" if names.get(arn) else arn for arn in header.keys],
                "key versions": [_format_version(header.key_versions.get(arn), newest.get(arn)) for arn in header.keys],
                "other keys": header.other_keys,
                "context": [f"{name}={value}" for name, value in header.context.items()],
            }
        )


def _format_version(version: int | None, newest: int | None) -> str:
    if version is None:
        return "unknown: not in Keystead's format"
    if newest is None or version > newest:
        return str(version)
    return f"{version}, the current one" if version == newest else f"{version}, but the current one is {newest}"


def _fetch_names_and_versions(
    connection: ConnectionOptions, arns: Collection[str]
) -> tuple[dict[str, str], dict[str, int]]:
    """Return the names and newest versions that the caller may read. The command also works without a service."""
    names, newest = {}, {}
    with suppress(errors.OperatorError), connect(connection) as client:
        for arn in arns:
            with suppress(errors.ServiceError):
                aliases = client.list_all("ListAliases", "Aliases", KeyId=arn)
                names[arn] = ", ".join(alias["AliasName"].removeprefix(ALIAS_PREFIX) for alias in aliases)
        newest = _fetch_versions(client, arns)
    return names, newest


def _fetch_versions(client: KmsClient, arns: Collection[str]) -> dict[str, int]:
    newest = {}
    for arn in arns:
        try:
            newest[arn] = 1 + len(client.list_all("ListKeyRotations", "Rotations", KeyId=arn))
        except errors.ServiceError as error:
            if error.code == "UnsupportedOperationException":  # a key in a custom key store is never rotated
                newest[arn] = 1
    return newest
