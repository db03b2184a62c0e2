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
from keystead.client.file_headers import PLAIN_FILE_REASON, is_plain_file
from keystead.client.input_files import InputFile, is_below
from keystead.client.isolated_profile import create_isolated_client
from keystead.client.key_loss import KeyLossGuard
from keystead.client.kms_client import KmsClient
from keystead.client.many_files import Batch, FileResult
from keystead.client.profile import suggest_new_login
from keystead.host import terminal
from keystead.host.access_lists import copy_access_list
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import create_output_file
from keystead.output.coverage import Unread
from keystead.output.result import Result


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
    """The keys that a file with several may lose."""
    source_keys: Sequence[str] = ()
    """The ARNs of other accounts' keys under which the old files may be."""
    source_context: Mapping[str, str] = {}
    """The pairs that the old files must have. If a file does not store one, neither does its new version."""


class _Services(msgspec.Struct, frozen=True):
    """The service of the new keys, and that of the old keys if it is another one."""

    destination: KmsClient
    key_loss: KeyLossGuard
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


def reencrypt_files(
    connection: ConnectionOptions, names: Sequence[str], changes: Changes, *, exclude: Sequence[str] = ()
) -> Result:
    """Re-encrypt each file, even if others fail. The status is WAITING if something still needs the old keys."""
    files.require_unreserved_context([*changes.context, *changes.removed_context])
    changes = replace(changes, keys=files.expand_key_names(changes.keys))
    batch = Batch(names, exclude)
    batch.skip(_is_link_within_directory)
    batch.skip(is_plain_file, PLAIN_FILE_REASON)
    batch.require_files("encrypted file")
    services = _connect_services(connection, changes)
    if services.source is not None:
        changes = replace(changes, keys=_resolve_keys(services.destination, changes.keys))
    links: _RemainingLinks = {}
    unfinished: list[Unread] = []
    batch.run(lambda file: _reencrypt_file(services, file, changes, links, unfinished))
    linked = {}
    for (_, inode), (name, count) in links.items():
        if count:
            linked[name] = f"{count} other hard links to {name} keep the old content, and need the old keys"
            unfinished.append(Unread(linked[name], f"re-encrypt what this finds: find DIRECTORY -xdev -inum {inode}"))
    batch.results = [replace(result, error=linked.get(result.file, result.error)) for result in batch.results]
    advice = "keep their old keys, correct the errors or leave those files out with --exclude, and try again"
    return batch.conclude("re-encrypted", advice, unfinished)


def _is_link_within_directory(file: InputFile) -> bool:
    """Return whether a file is a further name of one that is re-encrypted, or excluded, under its own name."""
    return not file.is_named and os.path.islink(file.name) and is_below(file.named_path, file.name)  # noqa: PTH114


def _connect_services(connection: ConnectionOptions, changes: Changes) -> _Services:
    if changes.source_profile is None:
        client = create_client(connection, user_agent="keystead")
        return _Services(client, KeyLossGuard(client, client, changes.given_up_keys))
    source = create_isolated_client(changes.source_profile, changes.source_region)
    if connection.profile and connection.data is None:
        destination = create_isolated_client(connection.profile, connection.region)
    else:
        destination = create_client(connection, user_agent="keystead")
    terminal.print_message(
        f"moving from {source.endpoint} in {source.region} to {destination.endpoint} in {destination.region}",
        "the old service will no longer open the files; if the new key is in no backup yet, have a backup taken now",
    )
    return _Services(destination, KeyLossGuard(source, destination, changes.given_up_keys), source)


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
    services: _Services, file: InputFile, changes: Changes, links: _RemainingLinks, unfinished: list[Unread]
) -> tuple[str, FileResult]:
    """Replace one file; raises OperatorError and FormatError."""
    with file.open() as source, explain_service_errors(services.destination):
        _reject_small_ciphertext(services, source, file.name, changes)
        outcome, arns = _replace_file(services, source, Path(file.resolve()), changes, unfinished)
    old = source.status
    if changed := Path(file.name).stat().st_ino != old.st_ino:
        links[old.st_dev, old.st_ino] = (file.name, old.st_nlink - 1)
    return outcome, FileResult(file.name, arns, file.name, changed=changed)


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
    services.key_loss.refuse_foreign_keys(header)
    old_context = {**changes.source_context, **header.context}
    kept = {name: value for name, value in old_context.items() if name not in changes.removed_context}
    context = {**kept, **changes.context}
    unstored = {name: context[name] for name in kept.keys() - header.context.keys()}
    is_as_wanted = (header.keys, header.other_keys, header.context | unstored) == (sorted(changes.keys), [], context)
    if services.source is None:
        plaintext = _PlaintextReader(_decrypt(client, source, changes))
    elif is_as_wanted and changes.mode in {None, mode}:
        _verify_message(client, source, replace(changes, source_context=unstored))  # its header proves nothing
        return "has already moved, and decrypts", changes.keys
    elif set(header.keys) <= set(changes.keys):  # moved earlier, with other options
        plaintext = _PlaintextReader(_decrypt(client, source, changes))
    else:
        plaintext = _open_at_source(services.source, source, changes)
    new_keys = services.key_loss.choose_keys(header, changes.keys, context)
    keys = messages.DataKeyProvider(client, changes.keys or _put_generator_first(client, new_keys, context), context)
    try:
        with windows.keep_access_list(path, unfinished), create_output_file(path, overwrite=True, advice="") as target:
            _copy_permissions(source.descriptor, target.fileno(), changes.mode)
            streams.write_with_progress(messages.encrypt_stream(plaintext, keys, unstored), source, target.write)
            source.close()  # Windows cannot replace an open file
            _require_decryptable(keys, path)
    except errors.ServiceError:
        if not changes.keys and len(new_keys) > 1:
            terminal.print_message(f"not every key of {path} can be kept; to give one up, name it with --give-up-key")
        elif not changes.keys:
            terminal.print_message(f"the key of {path} cannot be kept; name another one with --key")
        raise
    old_keys = [*header.keys, *header.other_keys]
    if len(old_keys) > 1 and (lost := [key for key in old_keys if key not in keys.key_arns]):
        terminal.print_message(f"{path} had several keys, and no longer opens with {', '.join(lost)}")
    return "is re-encrypted", keys.key_arns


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
    return messages.decrypt_stream(source, messages.DataKeyProvider(client, (), changes.source_context, named))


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
