"""``keystead reencrypt``: replaces encrypted files with new ones that have the same plaintext."""

import io
import os
import shlex
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.client import files, messages, streams, windows
from keystead.client.connection import create_client, explain_service_errors
from keystead.client.file_headers import FileSearch, print_skipped
from keystead.client.isolated_profile import create_isolated_client
from keystead.client.kms_client import KmsClient
from keystead.client.profile import suggest_new_login
from keystead.host import terminal
from keystead.host.access_lists import copy_access_list
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import create_output_file
from keystead.output.coverage import Unread, report_unfinished


class Changes(msgspec.Struct, frozen=True, kw_only=True):
    """How the new files differ from the old ones. Whatever is empty is kept."""

    keys: Sequence[str]
    context: Mapping[str, str]
    removed_context: Sequence[str]
    mode: int | None
    source_profile: str | None
    """The profile of the service from which the files move."""
    source_region: str | None
    given_up_keys: Sequence[str] = ()
    """The keys outside a KMS that a file may lose."""
    source_keys: Sequence[str] = ()
    """The ARNs of other accounts' keys under which the old files may be."""


class FileResult(msgspec.Struct, frozen=True):
    """One entry of ``keystead reencrypt --json``."""

    file: str
    keys: Sequence[str] = ()
    error: str = ""
    """Why the file, or a hard link to it, still needs the old keys."""


class _Services(msgspec.Struct, frozen=True):
    """The service of the new keys, and that of the old keys if it is another one."""

    destination: KmsClient
    source: KmsClient | None = None


_RemainingLinks = dict[tuple[int, int], tuple[str, int]]
"""By device and inode, the name of a replaced file, and how many hard links still have its old content."""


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
    """Re-encrypt each file, even if others fail, and return WAITING if something still needs the old keys.

    If no file succeeds, raises the kind of OperatorError that came first.
    """
    files.require_unreserved_context([*changes.context, *changes.removed_context])
    changes = replace(changes, keys=files.expand_key_names(changes.keys))
    terminal.reopen_closed_standard_streams()
    names, search_failures = _expand_directories(names)
    results = [FileResult(directory, error=error.problem) for directory, error in search_failures]
    failures = [error for _, error in search_failures]
    services = _connect_services(connection, changes)
    if services.source is not None:
        changes = replace(changes, keys=_resolve_keys(services.destination, changes.keys))
    links: _RemainingLinks = {}
    unfinished: list[Unread] = []
    for number, name in enumerate(names, 1):
        position = f"[{number}/{len(names)}] {name}"
        try:
            outcome, arns = _reencrypt_file(services, name, changes, links, unfinished)
        except errors.OperatorError as error:
            terminal.print_message(f"{position} failed: {error.problem}", error.next_step)
            results.append(FileResult(name, error=error.problem))
            failures.append(error)
            if isinstance(error, errors.UnreachableError | errors.CredentialsError):  # each further file would fail too
                results += [FileResult(skipped, error="not tried") for skipped in names[number:]]
                break
        else:
            terminal.print_message(f"{position} {outcome} with {', '.join(arns)}")
            results.append(FileResult(name, arns))
    return _conclude(results, failures, links, unfinished, as_json=as_json)


def _conclude(
    results: Sequence[FileResult],
    failures: Sequence[errors.OperatorError],
    links: _RemainingLinks,
    unfinished: list[Unread],
    *,
    as_json: bool,
) -> int:
    failed = sum(bool(result.error) for result in results)
    problem = f"{failed} of {len(results)} files were not re-encrypted"
    advice = "keep their old keys, correct the errors, and try again"
    if failed:
        unfinished.insert(0, Unread(problem, advice))
    linked = {}
    for (_, inode), (name, count) in links.items():
        if count:
            linked[name] = f"{count} other hard links to {name} keep the old content, and need the old keys"
            unfinished.append(Unread(linked[name], f"re-encrypt what this finds: find DIRECTORY -xdev -inum {inode}"))
    if as_json:
        terminal.print_json([replace(result, error=linked.get(result.file, result.error)) for result in results])
    if failures and failed == len(results):
        raise type(failures[0])(problem, advice)
    return report_unfinished(unfinished)


def _expand_directories(paths: Sequence[str]) -> tuple[list[str], list[tuple[str, errors.OperatorError]]]:
    """Replace each directory with the encrypted files below it. Also return the failures, with their directories."""
    names: list[str] = []
    failures: list[tuple[str, errors.OperatorError]] = []
    for path in paths:
        if path == streams.STANDARD_STREAM_ARGUMENT or not os.path.isdir(path):  # noqa: PTH112 - never raises
            names.append(path)
            continue
        found, search = _search_directory(path)
        names += found
        print_skipped(search.skipped)
        for error in search.failures:
            terminal.print_message(error.problem, error.next_step)
            failures.append((path, error))
    return names, failures


def _search_directory(directory: str) -> tuple[list[str], FileSearch]:
    """Return the encrypted files that are really below a directory, and the search with what it has left out."""
    search = FileSearch()
    try:
        search.read([directory])
    except errors.NotFoundError as error:
        search.failures.append(error)
    top, found = Path(directory).resolve(), []
    for file in search.headers:
        # Whoever can write the directory could link to someone else's file, which would get the new key.
        if not Path(file).resolve().is_relative_to(top):
            search.failures.append(errors.NotFoundError(f"the link {file} was not followed", "name it separately"))
        elif not Path(file).is_symlink():  # the search also finds the file that it leads to
            found.append(file)
    return found, search


def _connect_services(connection: ConnectionOptions, changes: Changes) -> _Services:
    if changes.source_profile is None:
        return _Services(create_client(connection, user_agent="keystead"))
    source = create_isolated_client(changes.source_profile, changes.source_region)
    if connection.profile and connection.data is None:
        destination = create_isolated_client(connection.profile, connection.region)
    else:
        destination = create_client(connection, user_agent="keystead")
    terminal.print_message(
        f"moving from {source.endpoint} in {source.region} to {destination.endpoint} in {destination.region}",
        "the old service will no longer open the files; if the new key is in no backup yet, have a backup taken now",
    )
    return _Services(destination, source)


def _resolve_keys(client: KmsClient, keys: Sequence[str]) -> list[str]:
    """Return the ARNs of the keys, by which a repeated command recognizes the files that have moved."""
    try:
        with explain_service_errors(client):
            arns = [client.request("DescribeKey", KeyId=key)["KeyMetadata"]["Arn"] for key in keys]
    except errors.NotFoundError as error:  # the usual advice names commands that AWS KMS cannot serve
        advice = f"give --key the name or ARN of a key that exists at {client.endpoint} in {client.region}"
        raise errors.NotFoundError(f"at the destination: {error.problem}", advice) from None
    return list(dict.fromkeys(arns))


def _reencrypt_file(
    services: _Services, name: str, changes: Changes, links: _RemainingLinks, unfinished: list[Unread]
) -> tuple[str, Sequence[str]]:
    """Replace one file, and return the outcome in words and the ARNs of its keys; raises OperatorError."""
    if name == streams.STANDARD_STREAM_ARGUMENT or streams.is_stream(name):
        raise errors.UsageError("it is not a regular file", "save the encrypted data in a file first")
    try:
        with streams.open_source(name) as source, explain_service_errors(services.destination):
            _reject_small_ciphertext(services, source, name, changes)
            outcome = _replace_file(services, source, Path(name).resolve(), changes, unfinished)
        old = source.status
        if Path(name).stat().st_ino != old.st_ino:
            links[old.st_dev, old.st_ino] = (name, old.st_nlink - 1)
    except errors.FormatError as error:
        raise errors.OperatorError(str(error), "the file is unchanged; check it, and any --context") from None
    return outcome


def _reject_small_ciphertext(services: _Services, source: streams.CountingSource, name: str, changes: Changes) -> None:
    """Raise OperatorError for a result of Encrypt, which does not record the context that its readers expect."""
    small = messages.read_small_ciphertext(source)
    source.rewind()
    if small is None:
        return
    key_id, version = small
    problem = f"it is a result of Keystead's Encrypt operation, under version {version} of key {key_id}"
    if services.source is not None:
        raise errors.OperatorError(problem, "call Decrypt at the installation that made it, and Encrypt at the new one")
    client, key = services.destination, changes.keys[0] if changes.keys else key_id
    command = ["aws", "kms", "re-encrypt", "--ciphertext-blob", f"fileb://{name}", "--destination-key-id", key]
    command += ["--endpoint-url", client.endpoint, "--region", client.region]
    raise errors.OperatorError(
        problem,
        "call ReEncrypt with the same credentials. Decode the file first if it is Base64, add any context as both "
        f"--source-encryption-context and --destination-encryption-context, and run: {shlex.join(command)}",
    )


def _replace_file(
    services: _Services, source: streams.CountingSource, path: Path, changes: Changes, unfinished: list[Unread]
) -> tuple[str, Sequence[str]]:
    client = services.destination
    mode = stat.S_IMODE(source.status.st_mode)
    header = messages.read_header(source)
    source.rewind()
    _require_consent_to_lose_keys(header, changes)
    kept = {name: value for name, value in header.context.items() if name not in changes.removed_context}
    context = {**kept, **changes.context}
    is_as_wanted = (header.keys, header.other_keys, header.context) == (sorted(changes.keys), [], context)
    if services.source is None:
        plaintext = _PlaintextReader(_decrypt(client, source, changes))
    elif is_as_wanted and changes.mode in {None, mode}:
        _verify_message(client, source, changes)  # its header proves nothing
        return "has already moved, and decrypts", changes.keys
    elif set(header.keys) <= set(changes.keys):  # moved earlier, with other options
        plaintext = _PlaintextReader(_decrypt(client, source, changes))
    else:
        plaintext = _open_at_source(services.source, source, changes)
    keys = messages.DataKeyProvider(client, changes.keys or _put_generator_first(client, header.keys, context), context)
    try:
        with windows.keep_access_list(path, unfinished), create_output_file(path, overwrite=True, advice="") as target:
            _copy_permissions(source.descriptor, target.fileno(), changes.mode)
            streams.write_with_progress(messages.encrypt_stream(plaintext, keys), source, target.write)
            source.close()  # Windows cannot replace an open file
            _require_decryptable(keys, path)
    except errors.ServiceError:
        if not changes.keys:
            terminal.print_message(f"not every key of {path} can be kept; to give one up, name the others with --key")
        raise
    old_keys = [*header.keys, *header.other_keys]
    if len(old_keys) > 1 and (lost := [key for key in old_keys if key not in keys.key_arns]):
        terminal.print_message(f"{path} had several keys, and no longer opens with {', '.join(lost)}")
    return "is re-encrypted", keys.key_arns


def _require_consent_to_lose_keys(header: messages.Header, changes: Changes) -> None:
    """Raise ForbiddenError if a file would lose a key outside a KMS, such as an offline escrow key, unasked."""
    if lost := [key for key in header.other_keys if key not in changes.given_up_keys]:
        options = " ".join(f"--give-up-key {key}" for key in lost)
        raise errors.ForbiddenError(
            f"it also has a key of {', '.join(header.other_providers)}, which cannot be kept: {', '.join(lost)}",
            f"the file is unchanged; if that key need not open it any more, add {options}",
        )


def _require_decryptable(keys: messages.DataKeyProvider, path: Path) -> None:
    """Raise ForbiddenError if the caller could not decrypt the new file, which is about to be the only copy."""
    try:
        keys.verify_new_data_key()
    except errors.ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        key_options = [word for arn in keys.key_arns for word in ("--key", arn)]
        encrypt = format_command("encrypt", *key_options, "--output", "COPY")
        raise errors.ForbiddenError(
            f"you may not decrypt with {' or '.join(keys.key_arns)}, so the file is unchanged",
            "get the permission kms:Decrypt, or add a --key for which you have it; "
            f"to write a copy for somebody else: {format_command('decrypt', path)} | {encrypt}",
        ) from None


def _decrypt(client: KmsClient, source: streams.CountingSource, changes: Changes) -> Iterator[bytes]:
    named = {*changes.source_keys, *changes.keys}
    return messages.decrypt_stream(source, messages.DataKeyProvider(client, (), {}, named))


def _open_at_source(client: KmsClient, source: streams.CountingSource, changes: Changes) -> _PlaintextReader:
    """Start to decrypt with the old service, whose errors must not advise commands for the new one."""
    try:
        with explain_service_errors(client):
            return _PlaintextReader(_decrypt(client, source, changes))
    except errors.CredentialsError as error:
        raise errors.CredentialsError(
            f"at the source: {error.problem}", suggest_new_login(changes.source_profile or "")
        ) from None
    except errors.UnreachableError as error:
        advice = "repeat the command later: it continues with the files that have not moved"
        raise errors.UnreachableError(
            f"at the source: {error.problem}", advice if error.is_transient else error.next_step
        ) from None
    except messages.UnnamedKeyError:
        raise
    except (errors.ForbiddenError, errors.NotFoundError) as error:
        raise type(error)(
            f"at the source: {error.problem}",
            "check --source-profile and --source-region, that the profile may decrypt, and that the old key is enabled",
        ) from None


def _verify_message(client: KmsClient, source: streams.CountingSource, changes: Changes) -> None:
    for _ in _decrypt(client, source, changes):  # the signature comes last
        pass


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
