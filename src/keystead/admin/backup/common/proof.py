"""Tests an unpacked backup with nothing but its own content (``spec/encrypted-backups.md``, section 4)."""

import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import IO, Final, TypeAlias, cast

import msgspec

from keystead.admin.backup.common.sealed_stores import ENCRYPTION_LABEL_BY_STORE
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.bootstrap import backup_proof
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.supervisor import children
from keystead.core.backup.catalog import Proof
from keystead.core.backup.inventory import WHOLE_KEY, Material, MaterialIds
from keystead.core.keys.record import KeyRecord
from keystead.errors import OperatorError, Refusal, RepositoryUnavailable
from keystead.host import service_names
from keystead.host.data_directory import DOMAIN_DIRECTORY, SQLITE_FILE
from keystead.host.system import HostDisk
from keystead.output.progress import show_progress
from keystead.output.result import Dialog
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines import sqlite
from keystead.persistence.keys import key_reader
from keystead.persistence.spilling_map import spill_beside
from keystead.persistence.stores import sealed_file, shared_store
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.backup_proof import ClosedKeys, MaterialIdSink, ProofInput, ProofOutput
from keystead.services.security_module.state import module_file

_BATCH_KEYS: Final = 500
_MAX_NAMED_KEYS: Final = 5
_ANSWER_DECODER: Final = msgspec.msgpack.Decoder(list[tuple[Material, bytes]] | ProofOutput)
_SELECT_TOKENS: Final = "SELECT version, token FROM key_tokens WHERE key_id = ?"
_SELECT_ATTACHMENTS: Final = "SELECT kind, content FROM key_attachments WHERE key_id = ? AND kind != ?"


class ProofResult(msgspec.Struct, frozen=True):
    """The result of a test."""

    proof: Proof
    problem: str = ""
    opened_keys: int = 0
    external_keys: int = 0
    closed: ClosedKeys | None = None
    """None if no key was opened."""
    unreadable: Sequence[str] = ()
    destroyed: Sequence[Material] | None = None
    """The material whose destruction the keys' metadata records; None if no key was opened."""
    opened_with: str | None = None
    """The recovery member, or the module with an HSM, that was tried instead of the backup's root secrets."""
    keys_pending_import: int = 0
    material_ids: MaterialIds = {}
    current_modules: Sequence[bytes] = ()
    """The IDs of the modules that have followed the domain to its newest version."""


KeyOpener: TypeAlias = Callable[[Path, DomainDirectory], ProofResult | None]
"""Tests an unpacked backup with a secret from outside it. Returns None if that secret is of another domain."""


def prove_backup(
    directory: Path, domain: str, database: Path = SQLITE_FILE, dialog: Dialog | None = None
) -> ProofResult:
    """Test the secrets in an unpacked backup, whose documents and ``database`` are already verified."""
    if problem := find_damaged_secret(directory):
        return ProofResult(Proof.FAILED, problem)
    modules = {name: read_module_files(directory / name) for name in service_names.read_module_list(directory)}
    modules = {name: files for name, files in modules.items() if files.keys() - {module_file.FILE_NAME}}
    if not modules:
        return ProofResult(Proof.CHECKED)
    documents = {
        path.name: path.read_bytes() for path in (directory / DOMAIN_DIRECTORY).iterdir() if presence.is_file(path)
    }
    records = encode_records(directory / database, dialog)
    ids = spill_beside(directory / database)(Material, bytes)
    return prove_keys(ProofInput(bytes.fromhex(domain), documents, modules), records, ids)


def prove_keys(given: ProofInput, records: Iterable[bytes], ids: MaterialIdSink) -> ProofResult:
    """Open the records from ``encode_records`` with the modules' files, and collect their material IDs."""
    try:
        return judge_output(_open_keys(given, records, ids), ids)
    except RepositoryUnavailable as error:
        return ProofResult(Proof.FAILED, f"its keys cannot be read: {error}")


def judge_output(output: ProofOutput, ids: MaterialIds) -> ProofResult:
    """Return whether the opened keys prove a backup."""
    if output.problem:
        return ProofResult(Proof.FAILED, output.problem)
    proof, problem = Proof.PROVED, ""
    if output.unreadable:
        named = ", ".join(output.unreadable[:_MAX_NAMED_KEYS])
        problem = f"{len(output.unreadable)} of its keys do not open, such as {named}"
        proof = Proof.FAILED
    destroyed = [*output.removed, *((key_id, WHOLE_KEY) for key_id in output.closed.shredded)]
    result = ProofResult(proof, problem, output.opened, output.external, output.closed, output.unreadable, destroyed)
    return msgspec.structs.replace(
        result,
        keys_pending_import=output.pending_import,
        material_ids=ids,
        current_modules=output.current_modules,
    )


def describe_failed_test(result: ProofResult) -> list[str]:
    """Return a sentence for each key that did not open, or else for what has failed."""
    if result.unreadable:
        return [f"key {key_id} does not open" for key_id in result.unreadable]
    return [result.problem] if result.problem else []


def fail_if_incomplete(result: ProofResult, database: Path) -> ProofResult:
    """Keep a backup that is known to lack keys from displacing those that have them; raises RepositoryUnavailable."""
    with sqlite.open_read_only(database) as connection:
        blocked = [key_id for (key_id,) in connection.execute("SELECT key_id FROM rolled_back_keys")]
        has_lost_changes = connection.execute("SELECT 1 FROM lost_changes WHERE recovered = 0").fetchone() is not None
    if not (blocked or has_lost_changes) or result.proof is Proof.FAILED:
        return result
    problem = f"{len(blocked)} of its keys are missing or rolled back, such as {', '.join(blocked[:_MAX_NAMED_KEYS])}"
    if has_lost_changes:
        guide = "docs/how-to/disaster-recovery.md#recover-the-changes"
        problem = f"the database has gone back in time, and lacks changes ({guide})"
    return msgspec.structs.replace(result, proof=Proof.FAILED, problem=problem)


def find_damaged_secret(directory: Path) -> str:
    """Return which secret of the other services is unusable; empty if none is."""
    for name, service in OWNERS_OF_ENCRYPTED_FILES.items():
        disk = HostDisk(directory / service)
        file_name = sealed_file.format_sealed_file_name(name)
        if disk.read(file_name) is None:
            if name == shared_store.IDENTITY_STORE_NAME and not _is_additional_region(directory):
                return "it has no identity store"
            continue
        try:
            sealed_file.SealedFile(disk, name, ENCRYPTION_LABEL_BY_STORE[name], SystemRandomness()).read()
        except Refusal:
            return f"{service}/{file_name} does not decrypt"
    return find_damaged_operator_key(directory)


def find_damaged_operator_key(directory: Path) -> str:
    """Return which service's operator key is unusable; empty if none is."""
    for path in sorted(presence.glob(directory, f"*/{service_names.OPERATOR_KEY_FILE}")):
        if path.parent.name != service_names.FIRST_HUMAN_OPERATOR_NAME:  # a person may have set a passphrase
            try:
                load_operator_identity(str(path))
            except OperatorError:
                return f"{path.relative_to(directory)} is damaged"
    return ""


def _is_additional_region(directory: Path) -> bool:
    """Whether a backup has modules of its own, but none of the services that all regions of a host share."""
    shared = (service_names.AUTHENTICATION_SERVICE, service_names.FRONT_END_SERVICE)
    return any(presence.glob(directory, "module-*")) and not any(
        presence.exists(directory / service) for service in shared
    )


def read_module_files(directory: Path) -> dict[str, bytes]:
    """Return a module's sealed file and root secrets, by file name."""
    paths = [
        *presence.glob(directory, module_file.FILE_NAME),
        *presence.glob(directory, service_names.ROOT_SECRET_FILE_PATTERN),
    ]
    return {path.name: path.read_bytes() for path in paths}


def _open_keys(given: ProofInput, records: Iterable[bytes], ids: MaterialIdSink) -> ProofOutput:
    """Have a confined process open the keys, so that no domain key is ever in this one."""
    command = [*children.KEYSTEAD_COMMAND, backup_proof.COMMAND]
    output = None
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:  # noqa: S603 - our own
        for frame in _exchange_frames(given, records, *cast("list[IO[bytes]]", [process.stdin, process.stdout])):
            with suppress(msgspec.DecodeError):  # it was killed, as its status shows
                answer = _ANSWER_DECODER.decode(frame)
                if isinstance(answer, ProofOutput):
                    output = answer
                else:
                    ids.update(answer)
    if process.returncode or output is None:
        return ProofOutput(f"the process that opens its keys ended with status {process.returncode}")
    return output


def _exchange_frames(
    given: ProofInput, records: Iterable[bytes], sink: IO[bytes], source: IO[bytes]
) -> Iterator[bytes]:
    """Yield the answers of the process. Each batch is prepared while it works on the one before."""
    answers = backup_proof.read_frames(source)
    with suppress(BrokenPipeError), sink:  # it stops reading if a module cannot start
        sink.write(backup_proof.encode_frame(given))
        for number, batch in enumerate(records):
            if number:
                yield from islice(answers, 1)
            sink.write(batch)
            sink.flush()
    yield from answers


def encode_records(database: Path, dialog: Dialog | None = None) -> Iterator[bytes]:
    """Yield the key records of a database as frames for the confined process; raises RepositoryUnavailable."""
    return map(backup_proof.encode_frame, read_records(database, dialog))


def read_records(database: Path, dialog: Dialog | None = None) -> Iterator[list[tuple[str, KeyRecord]]]:
    """Yield the key records of a database in batches; raises RepositoryUnavailable."""
    with sqlite.open_read_only(database) as connection:
        (total,) = connection.execute("SELECT count(*) FROM keys").fetchone()
        heads = connection.execute("SELECT key_id, head FROM keys")
        batches = iter(lambda: heads.fetchmany(_BATCH_KEYS), [])
        for batch in show_progress(batches, dialog, lambda done: f"opened {done} of {total} keys", len):
            yield [(key_id, _read_record(connection, key_id, head)) for key_id, head in batch]


def _read_record(connection: sqlite.Connection, key_id: str, head: bytes) -> KeyRecord:
    tokens = connection.execute(_SELECT_TOKENS, (key_id,))
    attachments = connection.execute(_SELECT_ATTACHMENTS, (key_id, key_reader.ROW_KIND_FOR_ROLLED_BACK_KEY))
    return KeyRecord(head, dict(tokens), dict(attachments))
