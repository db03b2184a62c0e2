"""Key material is readable only in the modules: not on disk, in logs, in output, or in another process's memory."""

import base64
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.acceptance.marked_secrets import (
    MARKS,
    collect_exposures,
    count_marked_secrets,
    list_files,
    running_marked_service,
)
from tests.acceptance.service import Service
from tests.programs import require_root
from tests.simulators.checks.secrecy import list_encodings

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]

NON_MODULE_SERVICES = ("cryptography", "authentication", "coordinator", "supervise")
KEY_COUNT = 20
MEBIBYTE = 1024 * 1024
ROOT_SLOTS = {("module-1/root-slot-1", "root"), ("module-2/root-slot-1", "root")}


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    """Return a service with marked secrets."""
    with running_marked_service(tmp_path) as service:
        yield service


def exercise_key_material(kms: Any) -> bytes:
    """Execute every operation that touches key material; return a data key."""
    keys = [kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(KEY_COUNT)]
    context = {"purpose": "test"}
    data_key = b""
    for key in keys:
        sealed = kms.encrypt(KeyId=key, Plaintext=b"plaintext", EncryptionContext=context)["CiphertextBlob"]
        assert kms.decrypt(CiphertextBlob=sealed, EncryptionContext=context)["Plaintext"] == b"plaintext"
        data_key = kms.generate_data_key(KeyId=key, KeySpec="AES_256")["Plaintext"]
        kms.generate_data_key_without_plaintext(KeyId=key, KeySpec="AES_256")
        kms.re_encrypt(CiphertextBlob=sealed, SourceEncryptionContext=context, DestinationKeyId=keys[0])
        kms.rotate_key_on_demand(KeyId=key)
    kms.generate_random(NumberOfBytes=1024)
    return data_key


def find_marks(content: bytes, marks: dict[str, bytes] | None = None) -> set[str]:
    """Return the marks in the content, in any encoding."""
    return {name for name, mark in (marks or MARKS).items() if any(form in content for form in list_encodings(mark))}


def test_no_file_or_output_contains_key_material(service: Service) -> None:
    """Even after restarts. Only the root slots contain their marked secret."""
    assert exercise_key_material(service.create_client()).startswith(MARKS["released"])
    service.find_process("module-1").kill()
    exercise_key_material(service.create_client())
    assert find_marks_outside_modules(service) == ROOT_SLOTS
    service.stop()
    assert find_marks_outside_modules(service) == ROOT_SLOTS
    made = count_marked_secrets(service)
    assert made["root"] == 2
    assert made["key"] >= 1 + 4 * KEY_COUNT
    assert made["released"] >= 4 * KEY_COUNT
    assert made["session"] >= 2


def find_marks_outside_modules(service: Service) -> set[tuple[str, str]]:
    """Return the places of all marks outside the modules."""
    return {(exposure.place, name) for exposure in collect_exposures(service) for name in find_marks(exposure.content)}


def test_no_other_process_has_key_material_in_memory(service: Service) -> None:
    """Read with the superuser's rights.

    The same search finds the access key in the front end, so it would find a key.
    """
    require_root()
    exercise_key_material(service.create_client())
    outermost = service.process.pid
    for pid in (outermost, *(service.find_process(name).pid for name in NON_MODULE_SERVICES)):
        content = read_process_memory(pid)
        assert len(content) > MEBIBYTE
        assert find_marks(content, {"key": MARKS["key"]}) == set()
    assert find_marks(
        read_process_memory(service.find_process("cryptography").pid), {"access key": get_access_key(service)}
    )


def get_access_key(service: Service) -> bytes:
    """Return a value that the front end has certainly processed."""
    return service.environment["AWS_ACCESS_KEY_ID"].encode()


def read_process_memory(pid: int) -> bytes:
    """Return all readable memory of a process."""
    found = []
    descriptor = os.open(f"/proc/{pid}/mem", os.O_RDONLY)
    try:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            region, rights = line.split()[:2]
            first, last = (int(address, 16) for address in region.split("-"))
            if rights.startswith("r"):
                found += list(read_memory_range(descriptor, first, last))
    finally:
        os.close(descriptor)
    return b"".join(found)


def read_memory_range(descriptor: int, first: int, last: int) -> Iterator[bytes]:
    """Yield the readable memory between two addresses."""
    while first < last:
        try:
            piece = os.pread(descriptor, min(16 * MEBIBYTE, last - first), first)
        except OSError:
            return
        if not piece:
            return
        yield piece
        first += len(piece)


@pytest.mark.parametrize("name", MARKS)
def test_the_search_finds_a_secret_in_every_encoding(tmp_path: Path, name: str) -> None:
    """In any file, at any offset."""
    secret = MARKS[name] + os.urandom(16)
    forms = [
        secret,
        secret.hex().encode(),
        *(base64.b64encode(bytes(shift) + secret) for shift in range(3)),
        *(base64.urlsafe_b64encode(bytes(shift) + secret) for shift in range(3)),
        repr(secret.hex()).encode(),
    ]
    for number, form in enumerate(forms):
        (tmp_path / f"{number}").write_bytes(os.urandom(1000) + form + os.urandom(1000))
    assert [find_marks(path.read_bytes()) for path in list_files(tmp_path)] == [{name}] * len(forms)
