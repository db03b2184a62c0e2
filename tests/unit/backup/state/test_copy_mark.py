"""Which data directories are copies, and what waits in them."""

import json
import shutil
from pathlib import Path

import pytest

from keystead.admin.domain.installation import install_approved_request
from keystead.admin.provision.setup.join_hosts import create_invitation
from keystead.backup.state import copy_mark, origin
from keystead.core.domain.change_request import CODEC, ApprovedRequest, ChangeRequest, DropDomainKey
from keystead.errors import ForbiddenError, NotTakenOver
from tests.simulators.parties import make_person

SERVICES = ("coordinator", "keystores", "device-1", "device-2")


def start(data: Path, services: tuple[str, ...] = SERVICES) -> Path:
    """Do what the services do when they start, and return the data directory."""
    for service in services:
        (data / service).mkdir(parents=True, exist_ok=True)
        copy_mark.record_first_place(data / service)
    return data


def test_data_without_a_record_is_the_original_where_it_next_starts(tmp_path: Path) -> None:
    original = start(tmp_path / "original")
    copy = start(shutil.copytree(original, tmp_path / "copy"))
    assert not copy_mark.describe_copy(original)
    assert f"copied or moved from {original}" in copy_mark.describe_copy(copy)
    assert len(list(copy_mark.list_waiting_work(copy))) == 2


def test_the_same_path_on_another_machine_is_a_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine = tmp_path / "machine-id"
    monkeypatch.setattr(origin, "MACHINE_ID_FILE", machine)
    machine.write_text("a" * 32)
    data = start(tmp_path / "data")
    machine.write_text("b" * 32)
    assert copy_mark.describe_copy(data).endswith("on machine aaaaaaaa")
    copy_mark.take_over(data)
    assert not copy_mark.describe_copy(data)


def test_a_restore_in_the_originals_place_is_a_copy(tmp_path: Path) -> None:
    copy_mark.mark_as_restored(start(tmp_path))
    copy_mark.prepare_move(tmp_path)
    assert copy_mark.describe_copy(start(tmp_path)) == "this data was restored"


@pytest.mark.parametrize("content", [b"", b"\xff", json.dumps({"directory": 1}).encode()])
def test_a_damaged_record_counts_as_a_copy(tmp_path: Path, content: bytes) -> None:
    (start(tmp_path) / "device-1" / copy_mark.PLACE_FILE).write_bytes(content)
    with pytest.raises(NotTakenOver, match="cannot be read"):
        copy_mark.require_original(tmp_path / "device-1")


def test_nothing_waits_without_an_hsm_or_a_key_store(tmp_path: Path) -> None:
    copy_mark.mark_as_restored(start(tmp_path, ("coordinator",)))
    assert copy_mark.describe_copy(tmp_path)
    assert not list(copy_mark.list_waiting_work(tmp_path))


def test_a_copy_with_hsms_does_not_install_a_drop_that_the_original_has_prepared(tmp_path: Path) -> None:
    copy_mark.mark_as_restored(start(tmp_path))
    request = ChangeRequest(bytes(32), bytes(32), DropDomainKey(bytes(16), (), ()), 0, bytes(16))
    approved = ApprovedRequest(CODEC.encode(request), ())
    with pytest.raises(ForbiddenError, match="would destroy the original's root secrets"):
        install_approved_request(tmp_path, approved, make_person("ada").key)


def test_a_copy_with_key_stores_invites_no_host(tmp_path: Path) -> None:
    copy_mark.mark_as_restored(start(tmp_path / "var" / "lib" / "keystead"))
    with pytest.raises(ForbiddenError, match="a new host could destroy"):
        create_invitation(tmp_path, None)
