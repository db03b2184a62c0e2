"""Pruning keeps what readers need, and readers never take a gap for the end of the history."""

from unittest.mock import Mock

import pytest

from keystead import errors
from keystead.admin.backup.restore.contents import read_settings
from keystead.admin.backup.restore.replay_files import BackupFileUpdater
from keystead.backup.full import create
from keystead.backup.state import verification_cache
from keystead.backup.state.host_files import HostFiles
from keystead.core.backup.histories import list_missing_settings
from keystead.core.domain import checkpoints
from keystead.host.system import HostDisk
from keystead.persistence.domain.departures import find_last_departure
from keystead.persistence.domain.domain_directory import (
    DomainDirectory,
    DomainTokenFiles,
    delete_pruned_files,
    parse_file_version,
)
from tests.simulators.bounded_domain import SWITCH, BoundedDomain, make_disk


@pytest.fixture(scope="module")
def domain():
    """Version 5 is the switch, 12 adds a module, and 21 and 24 are the last drops."""
    domain = BoundedDomain(1, switches=False).rotate()
    domain.change(SWITCH)
    domain.rotate(2).add()
    return domain.rotate(4)


def publish_everything(domain, disk):
    for version in range(domain.state.version + 1):
        domain.publish(disk, version)
    return disk


def save(domain, data):
    (data / "domain").mkdir(parents=True)
    for name, content in domain.disk.snapshot().items():
        (data / "domain" / name).write_bytes(content)
    return data


def test_the_earlier_history_the_changes_of_authority_and_two_drops_are_kept(domain):
    kept = {1, 2, 3, 4, 5, 11, 12, 20, 21, 22, 23, 24}
    assert set(map(parse_file_version, domain.disk.list_names())) == {None, *kept}
    assert domain.read_directory().hash == domain.hash


def test_nothing_is_pruned_or_merged_without_the_switch():
    domain = BoundedDomain(1, switches=False).rotate(4)
    assert DomainTokenFiles(domain.disk).list_versions_after(0) == list(range(1, 14))
    assert len(domain.state.holders) == 5


def test_a_reader_continues_from_every_version(domain):
    assert {DomainDirectory(domain.disk, domain.state.domain_id, token).hash for token in domain.tokens} == {
        domain.hash
    }


@pytest.mark.parametrize(
    ("missing", "error"),
    [
        (("token-00000011",), errors.StateMismatch),
        (("token-00000012",), errors.StateMismatch),
        (("token-00000023",), errors.WrongVersion),
        (("token-00000020", "token-00000024"), errors.WrongVersion),
        (("promise-00000024",), errors.PromiseMissing),
    ],
)
def test_a_gap_that_cannot_be_crossed_is_an_error(domain, missing, error):
    disk = make_disk({name: file for name, file in domain.disk.snapshot().items() if not name.startswith(missing)})
    with pytest.raises(error):
        DomainDirectory(disk, domain.state.domain_id)


@pytest.mark.parametrize("promises_first", [False, True])
def test_a_half_pruned_directory_is_read(domain, promises_first):
    disk = publish_everything(domain, make_disk())
    for name in sorted(set(disk.list_names()) - set(domain.disk.list_names()), reverse=not promises_first):
        disk.unlink(name)
        assert DomainDirectory(disk, domain.state.domain_id, domain.tokens[4]).hash == domain.hash


def test_pruning_does_not_make_commands_verify_the_permanent_part_again(domain, tmp_path, monkeypatch):
    disk = publish_everything(domain, HostDisk(tmp_path))
    monkeypatch.setattr(verification_cache, "_histories", {})
    verification_cache.open_domain(tmp_path, domain.state.domain_id)
    delete_pruned_files(disk, domain.state)
    verify, versions = checkpoints.verify_later_token, []
    monkeypatch.setattr(
        checkpoints, "verify_later_token", lambda known, *rest: versions.append(known.version) or verify(known, *rest)
    )
    assert verification_cache.open_domain(tmp_path, domain.state.domain_id).hash == domain.hash
    assert versions == [12, 21, 22, 23]
    disk.unlink("token-00000011")
    with pytest.raises(errors.StateMismatch):
        verification_cache.open_domain(tmp_path, domain.state.domain_id)


def test_a_checkpoint_under_another_name_cannot_get_a_forgery_into_the_cache(domain):
    disk = make_disk(
        {name: file for name, file in domain.disk.snapshot().items() if (parse_file_version(name) or 0) < 20}
    )
    domain.publish(disk, 24)
    disk.write("token-00000024", b"a forgery, which the reader passes over")
    disk.write("base-00000025", domain.tokens[22])
    disk.write("token-00000026", domain.tokens[23])
    with pytest.raises(errors.WrongVersion, match="the file of version 26 has version 24"):
        DomainDirectory(disk, domain.state.domain_id)


def test_a_new_backup_stream_reads_only_the_versions_that_exist(domain, tmp_path):
    files = HostFiles(save(domain, tmp_path), tmp_path / "domain", domain.state.domain_id, tmp_path, HostDisk)
    versions = dict(files.iter_domain_versions(range(5, 10**9)))
    assert list(versions) == [5, 11, 12, 20, 21, 22, 23, 24]
    assert versions[20] == {name: file for name, file in domain.disk.snapshot().items() if "-00000020" in name}


def test_a_backup_waits_until_the_pruning_has_ended(domain, tmp_path, monkeypatch):
    disk = publish_everything(domain, HostDisk(tmp_path / "domain"))
    pruned = list(set(disk.list_names()) - set(domain.disk.list_names()))
    read_files = create._read_files  # noqa: SLF001
    monkeypatch.setattr(create, "_read_files", lambda source: disk.unlink(pruned.pop()) or read_files(source))
    monkeypatch.setattr(create, "time", Mock(sleep=lambda _: delete_pruned_files(disk, domain.state)))
    create._copy_directory(tmp_path / "domain", tmp_path / "copy", root_slots=False)  # noqa: SLF001
    assert sorted(HostDisk(tmp_path / "copy").list_names()) == sorted(domain.disk.list_names())


def test_a_restore_notices_the_changes_of_a_branch_that_never_switched(tmp_path):
    unbounded = BoundedDomain(1, switches=False)
    bounded = unbounded.fork()
    bounded.change(SWITCH)
    unbounded.remove(unbounded.add())
    result, other = (
        read_settings(save(bounded.rotate(3), tmp_path / "a")),
        read_settings(save(unbounded, tmp_path / "b")),
    )
    assert list_missing_settings(result, other) == ["a change of the domain"]


def test_a_restore_fills_no_gap_with_unverified_files(domain, tmp_path):
    BackupFileUpdater(save(domain, tmp_path), domain.state.domain_id).apply({"token-00000006": b"x"}, {}, is_later=True)
    assert not (tmp_path / "domain/token-00000006").exists()


def test_a_restore_tells_a_pruned_version_from_another_branch(domain, tmp_path):
    domains = {"older": domain, "newer": domain.fork().rotate(4), "other": domain.fork().rotate()}
    older, newer, other = (read_settings(save(one, tmp_path / name)) for name, one in domains.items())
    assert list_missing_settings(newer, older) == []
    assert list_missing_settings(newer, other) == list_missing_settings(older, newer) == ["a change of the domain"]


def test_a_departure_is_dated_across_gaps(domain, tmp_path):
    domain = domain.fork()
    domain.remove(domain.hosts[1])
    save(domain.rotate(3), tmp_path)
    assert 0 < find_last_departure(tmp_path / "domain", domain.state, 2**52) < 2**52
