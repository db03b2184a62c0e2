"""Builds a full backup from a copy of the database, the namespace's objects, and the parts of the other pods."""

import socket
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from keystead.admin.backup.common import proof, writer
from keystead.admin.backup.common.omissions import Contents
from keystead.admin.backup.common.proof import ProofResult
from keystead.admin.backup.pods import objects
from keystead.admin.backup.pods.channel import Part, PartRequest, open_channel
from keystead.admin.backup.pods.keys import WriterSecret
from keystead.admin.backup.pods.part_server import IDENTITY_STORE_FILE
from keystead.admin.cluster.mirror import read_documents
from keystead.backup.full import create, parts
from keystead.backup.full.scratch import Scratch
from keystead.backup.state.continuous_files import trim_journal
from keystead.bootstrap.pod.volumes import write_files
from keystead.core.backup.catalog import Proof
from keystead.errors import KeysteadError, PeerUnavailable
from keystead.host import service_names
from keystead.host.config import pods, production, toml_io
from keystead.host.data_directory import DOMAIN_DIRECTORY, INSTALLATION_FILE, SQLITE_FILE


class Assembly:
    """One backup. Methods raise KeysteadError and OSError."""

    def __init__(self, root: Path, secret: WriterSecret, services: Sequence[str]) -> None:
        """``services`` are those with a volume to back up."""
        self._root = root
        self._data = root / production.STATE_DIRECTORY.relative_to("/")
        self._secret = secret
        self._modules = list(filter(service_names.is_security_module_name, services))
        self._twins = [service for service in services if service not in self._modules]
        self.contents = Contents()

    def fill_copy(self, copy: Scratch, *, root_slots: bool) -> writer.BackupTest:
        """Add everything to the copy of the database, and return the test of the finished backup."""
        (copy.directory / SQLITE_FILE).symlink_to(copy.database)
        trim_journal(copy.database)
        found = objects.read_mounted_objects(self._root)
        objects.store_objects(copy.directory, found)
        installation = msgspec.structs.replace(create.require_installation(self._data), repository=None)
        write_files(copy.directory, {INSTALLATION_FILE.name: toml_io.dump(installation).encode()})
        service_names.write_module_list(copy.directory, self._modules)

        twins = {service: self.fetch_part(service) for service in self._twins}
        # Without the first one, its twin takes its directory.
        for name, part in zip(pods.AUTHENTICATION_SERVICES, _select_usable(twins).values(), strict=False):
            files = {parts.PART_FILE: part.ciphertext, IDENTITY_STORE_FILE: part.identity_store}
            write_files(copy.directory / name, files)

        result, modules = ProofResult(Proof.CHECKED), {}
        if root_slots:
            modules = {name: self.fetch_part(name, proof.encode_records(copy.database)) for name in self._modules}
            for name, part in _select_usable(modules).items():
                write_files(copy.directory / name, {parts.PART_FILE: part.ciphertext})
                result = part.result
        # Last, so that the writer notices if the domain has changed while the parts were made.
        write_files(copy.directory / DOMAIN_DIRECTORY, read_documents(self._data / DOMAIN_DIRECTORY))
        failed = {name: part.result for name, part in (twins | modules).items() if part.result.proof is Proof.FAILED}
        self.contents = Contents(found.digest, failed)
        return partial(_test_backup, result)

    def fetch_part(self, service: str, records: Iterable[bytes] = ()) -> Part:
        """Have a pod encrypt its volume, and open these key records with the result."""
        pin = self._secret.build_pin(service)
        links = self._root / production.RUNTIME_DIRECTORY.relative_to("/") / service_names.HOST_LINK_SERVICE
        batches = iter(records)
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(str(links / pods.format_host_name(service) / pods.BACKUP_SERVICE))
                with open_channel(connection, pin.channel_key, is_writer=True) as channel:
                    channel.send(PartRequest(pin.recipients, read_documents(self._data / DOMAIN_DIRECTORY)))
                    while not (answer := channel.receive(list[Part])):
                        channel.send(next(batches, b""))
                    return answer[0]
        except KeysteadError, OSError:
            return Part(ProofResult(Proof.FAILED, "it does not answer, or has not pinned the recipients"))


def _select_usable(found: Mapping[str, Part]) -> dict[str, Part]:
    """Return the parts that passed, or else those that open some keys; raises PeerUnavailable if there are none."""
    passed = {name: part for name, part in found.items() if part.result.proof is not Proof.FAILED}
    usable = passed or {name: part for name, part in found.items() if part.result.unreadable}
    if not usable:
        raise PeerUnavailable("; ".join(f"{name}: {part.result.problem}" for name, part in found.items()))
    return usable


def _test_backup(result_of_parts: ProofResult, directory: Path, _domain: str) -> ProofResult:
    problem = proof.find_damaged_operator_key(directory)
    return ProofResult(Proof.FAILED, problem) if problem else result_of_parts
