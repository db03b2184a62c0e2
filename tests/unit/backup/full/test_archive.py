"""The file of a backup is exactly what its manifest says, or it is refused."""

import asyncio
import io
import resource
import shutil
import sqlite3
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec
import pytest

from keystead.admin.backup.files.commands import (
    inspect_backup,
    preview_restore,
    restore_backup,
    restore_to_directory,
    verify_backup,
)
from keystead.admin.backup.restore.summaries import find_lost_versions
from keystead.admin.repository.lost_changes import _compare_with_file
from keystead.backup.full import create
from keystead.backup.full.archive import (
    BACKUP_FORMAT_VERSION,
    MANIFEST_FILE,
    Manifest,
    ManifestEntry,
    build_manifest_entry,
    unpack_archive,
)
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import AddDomainKey, RetireDomainKey
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.safe_paths import write_new_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog, print_result
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.persistence.domain.rotations import SqlRotationRepository
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.engines.sqlite import Connection, connect_to_read, upgrade
from tests.backup_files import write_archive, write_unencrypted_file
from tests.simulators.forgery import forge_genesis
from tests.simulators.memory_root_slots import MemorySlotDomain
from tests.unit.backup.data_directories import RotatedDataDirectory, data, make_data_directory_with_domain

pytestmark = pytest.mark.slow

__all__ = ["data"]

CONTENTS = {"domain/genesis": b"g" * 100, "repository.sqlite": b"r" * 5000}


def write_sample_backup(folder: Path, **changes: object) -> Manifest:
    """Write a backup of CONTENTS as ``backup.tar`` in the folder."""
    source = folder / "source"
    for path, content in CONTENTS.items():
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        (source / path).write_bytes(content)
    manifest = Manifest(
        format=BACKUP_FORMAT_VERSION,
        id="00" * 16,
        taken=1,
        domain="11" * 32,
        version=1,
        domain_keys=[],
        root_slots=False,
        files=[build_manifest_entry(path, source / path) for path in CONTENTS],
    )
    manifest = msgspec.structs.replace(manifest, **changes)
    write_archive(folder / "backup.tar", manifest, source)
    return manifest


def test_a_backup_unpacks_to_its_original_contents(tmp_path: Path) -> None:
    """Every file returns, for this user alone."""
    manifest = write_sample_backup(tmp_path)
    assert unpack_archive(tmp_path / "backup.tar", tmp_path / "target") == manifest
    for path, content in CONTENTS.items():
        assert (tmp_path / "target" / path).read_bytes() == content
        assert (tmp_path / "target" / path).stat().st_mode & 0o777 == 0o600


def test_every_changed_byte_of_content_is_found(tmp_path: Path) -> None:
    """A bit that flipped in any file, or a file that is cut, is no backup any more."""
    write_sample_backup(tmp_path)
    whole = (tmp_path / "backup.tar").read_bytes()
    damaged = tmp_path / "damaged.tar"
    for place in (whole.index(b"gggg"), whole.index(b"rrrr") + 4000):
        damaged.write_bytes(whole[:place] + b"x" + whole[place + 1 :])
        with pytest.raises(OperatorError, match="damaged, or not a backup"):
            unpack_archive(damaged, tmp_path / f"target-{place}")
    for size in (0, 100, len(whole) // 2, whole.index(b"rrrr")):
        damaged.write_bytes(whole[:size])
        with pytest.raises(OperatorError, match="damaged, or not a backup"):
            unpack_archive(damaged, tmp_path / f"target-cut-{size}")


def test_a_backup_may_contain_only_the_files_in_its_manifest(tmp_path: Path) -> None:
    """What was appended is refused, and so is another format."""
    write_sample_backup(tmp_path)
    with tarfile.open(tmp_path / "backup.tar", "a") as archive:
        archive.add(tmp_path / "source" / "repository.sqlite", "more")
    with pytest.raises(OperatorError, match="does not list"):
        unpack_archive(tmp_path / "backup.tar", tmp_path / "target")
    shutil.rmtree(tmp_path / "source")
    (tmp_path / "backup.tar").unlink()
    write_sample_backup(tmp_path, format=BACKUP_FORMAT_VERSION + 1)
    with pytest.raises(OperatorError, match="does not support"):
        unpack_archive(tmp_path / "backup.tar", tmp_path / "target-2")


def test_a_backup_must_begin_with_its_manifest_and_contain_all_listed_files(tmp_path: Path) -> None:
    """Neither any other archive nor one that lacks a file is unpacked."""
    manifest = write_sample_backup(tmp_path)
    with tarfile.open(tmp_path / "other.tar", "w") as archive:
        archive.add(tmp_path / "source" / "repository.sqlite", "repository.sqlite")
    with pytest.raises(OperatorError, match="does not begin with a manifest"):
        unpack_archive(tmp_path / "other.tar", tmp_path / "target")
    said = msgspec.json.encode(manifest)
    with tarfile.open(tmp_path / "short.tar", "w") as archive:
        first = tarfile.TarInfo(MANIFEST_FILE)
        first.size = len(said)
        archive.addfile(first, io.BytesIO(said))
        archive.add(tmp_path / "source" / "domain" / "genesis", "domain/genesis")
    with pytest.raises(OperatorError, match=r"repository\.sqlite is missing"):
        unpack_archive(tmp_path / "short.tar", tmp_path / "target")


def test_no_path_leads_out_of_the_directory(tmp_path: Path) -> None:
    """A manifest that names a path above the directory writes nothing there."""
    outside = tmp_path / "outside"
    outside.write_bytes(b"g" * 100)
    manifest = write_sample_backup(tmp_path)
    (tmp_path / "backup.tar").unlink()
    hostile = build_manifest_entry("../outside", outside)
    write_archive(tmp_path / "backup.tar", msgspec.structs.replace(manifest, files=[hostile]), tmp_path / "source")
    outside.unlink()
    with pytest.raises(OperatorError, match="points outside"):
        unpack_archive(tmp_path / "backup.tar", tmp_path / "target")
    assert not outside.exists()


def test_a_small_backup_cannot_fill_the_disk(tmp_path: Path) -> None:
    """Tar knows files with holes: a short archive would become as long as it says."""
    manifest, size = write_sample_backup(tmp_path), 2**20
    said = msgspec.json.encode(msgspec.structs.replace(manifest, files=[ManifestEntry("hole", size, "")]))
    with tarfile.open(tmp_path / "hostile.tar", "w", format=tarfile.PAX_FORMAT) as archive:
        for name, content, headers in (
            (MANIFEST_FILE, said, {}),
            ("hole", b"", {"GNU.sparse.size": str(size), "GNU.sparse.map": f"{size},0"}),
        ):
            member = tarfile.TarInfo(name)
            member.size, member.pax_headers = len(content), headers
            archive.addfile(member, io.BytesIO(content))
    with pytest.raises(OperatorError, match="sparse file"):
        unpack_archive(tmp_path / "hostile.tar", tmp_path / "target")
    assert not (tmp_path / "target").exists()


@pytest.mark.parametrize("size", [2**28, 2**40, 2**70])
def test_a_header_cannot_exhaust_memory(tmp_path: Path, size: int) -> None:
    """It says itself how long it is, and is read before anything else is known of it."""
    header = tarfile.TarInfo("header")
    header.size, header.type = size, tarfile.XHDTYPE
    (tmp_path / "hostile.tar").write_bytes(header.tobuf(tarfile.GNU_FORMAT))
    with pytest.raises(OperatorError, match="too long"):
        unpack_archive(tmp_path / "hostile.tar", tmp_path / "target")


def test_a_backup_is_not_compared_with_another_domain(tmp_path: Path) -> None:
    """A directory whose documents prove nothing of the backup's domain is refused."""
    manifest = write_sample_backup(tmp_path)
    with pytest.raises(OperatorError, match="failed verification"):
        find_lost_versions(manifest, tmp_path / "source")


def test_backup_warns_if_it_cannot_restore_any_module(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Nobody relies on root slots in a backup for those that have theirs in memory alone."""
    backup = tmp_path / "keystead.backup"
    write_unencrypted_file(data, backup, root_slots=True)
    print_result(verify_backup(backup))
    print_result(restore_backup(backup, tmp_path / "restored", None, TerminalDialog(), dry_run=True))
    assert capsys.readouterr().err.count("the root secrets of all modules exist only in memory") == 2


def test_a_restore_reports_where_objects_are_stored(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A backup has their keys alone."""
    (data / "object-store").mkdir()
    write_unencrypted_file(data, tmp_path / "keystead.backup")
    print_result(
        restore_backup(tmp_path / "keystead.backup", tmp_path / "restored", data, TerminalDialog(), dry_run=False)
    )
    assert f"copy the directory {data}/object-store" in capsys.readouterr().err


def test_a_restore_that_is_compared_with_nothing_warns_of_lost_revocations(
    data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_unencrypted_file(data, tmp_path / "keystead.backup")
    for against in (None, data):
        print_result(
            restore_backup(tmp_path / "keystead.backup", tmp_path / "restored", against, TerminalDialog(), dry_run=True)
        )
        assert ("removed since then have access again" in capsys.readouterr().err) == (against is None)


def test_a_coordinator_learns_of_a_backup(data: Path, tmp_path: Path) -> None:
    """When it was begun, and which domain keys it needs: it drops none of these."""
    manifest = write_unencrypted_file(data, tmp_path / "keystead.backup")
    with closing(sqlite3.connect(data / "repository.sqlite")) as database, database:
        database.execute(
            "INSERT INTO backups VALUES (x'01', ?, 0, ?, 0, NULL, NULL)", (manifest.taken + 2, b"a" * 16 + b"b" * 16)
        )
        database.execute("INSERT INTO backups VALUES (x'02', ?, 0, NULL, 0, NULL, NULL)", (manifest.taken + 2,))

    async def known_needs() -> None:
        async with open_database_context(str(data / "repository.sqlite")) as database:
            needs = SqlRotationRepository(database).list_domain_keys_needed_by_backups
            assert sorted(await needs(manifest.taken - 1), key=len) == [frozenset(), frozenset({b"a" * 16, b"b" * 16})]
            assert await needs(manifest.taken + 1) == [frozenset({b"a" * 16, b"b" * 16})]
            assert await needs(manifest.taken + 2) == []

    asyncio.run(known_needs())


@pytest.fixture
def rotated_directory(tmp_path: Path) -> RotatedDataDirectory:
    """Return a data directory whose former domain key was dropped."""
    domain = MemorySlotDomain()
    domain.install_genesis()
    return RotatedDataDirectory(make_data_directory_with_domain(tmp_path, domain), domain)


def test_records_of_a_shredded_key_do_not_block_a_backup(
    rotated_directory: RotatedDataDirectory, tmp_path: Path
) -> None:
    """Its domain key was dropped so that nobody opens it; a backup of before, which names that too, is good still."""
    rotated_directory.store_key("shredded", rotated_directory.newest, rotated_directory.former)
    backup = tmp_path / "keystead.backup"
    manifest = write_unencrypted_file(rotated_directory.data, backup)
    assert manifest.domain_keys == [rotated_directory.newest.hex()]
    unpack_archive(backup, tmp_path / "unpacked")
    both = sorted((rotated_directory.newest.hex(), rotated_directory.former.hex()))
    write_archive(tmp_path / "older", msgspec.structs.replace(manifest, domain_keys=both), tmp_path / "unpacked")
    older = inspect_backup(tmp_path / "older").manifest
    assert find_lost_versions(older, rotated_directory.data) == []


def test_a_domain_key_rotation_loses_no_keys_in_a_restore(
    rotated_directory: RotatedDataDirectory, tmp_path: Path
) -> None:
    """Neither a domain key that no record needs any more, nor one that was added after the backup, is a lost key."""
    rotated_directory.change(AddDomainKey())
    rotated_directory.store_key(
        "key", rotated_directory.domain.state.newest_key_id, rotated_directory.domain.state.newest_key_id
    )
    backup = tmp_path / "keystead.backup"
    write_unencrypted_file(rotated_directory.data, backup)
    assert preview_restore(backup, tmp_path / "restored", rotated_directory.data).lost == ()
    rotated_directory.change(AddDomainKey())
    with closing(sqlite3.connect(rotated_directory.data / "repository.sqlite")) as database, database:
        database.execute(
            "UPDATE key_tokens SET domain_key = ?, token = 'rewrapped'", (rotated_directory.domain.state.newest_key_id,)
        )
    lost = preview_restore(backup, tmp_path / "restored", rotated_directory.data).lost
    assert lost == (f"version {rotated_directory.domain.state.version} of the domain",)


def test_key_material_that_was_added_after_the_backup_is_listed_as_lost(
    rotated_directory: RotatedDataDirectory, tmp_path: Path
) -> None:
    rotated_directory.store_key("key", rotated_directory.newest, rotated_directory.newest)
    write_unencrypted_file(rotated_directory.data, tmp_path / "keystead.backup")
    with closing(sqlite3.connect(rotated_directory.data / "repository.sqlite")) as database, database:
        database.execute("INSERT INTO key_tokens VALUES ('key', 2, ?, 'token')", (rotated_directory.newest,))
    summary = preview_restore(tmp_path / "keystead.backup", tmp_path / "restored", rotated_directory.data)
    assert summary.lost == ("version 2 of key key",)


def test_a_backup_in_which_the_domain_changed_is_copied_again(
    rotated_directory: RotatedDataDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else its records rest under a domain key that its documents say is retired."""
    source, read = rotated_directory.data / "repository.sqlite", list[Path]()

    def connect(path: Path) -> Connection:
        read.append(path)
        if read == [source]:
            rotated_directory.change(AddDomainKey())
        return connect_to_read(path)

    monkeypatch.setattr(create.sqlite, "connect_to_read", connect)
    manifest = write_unencrypted_file(rotated_directory.data, tmp_path / "keystead.backup")
    assert manifest.version == rotated_directory.domain.state.version
    assert read.count(source) == 2


def test_records_under_a_domain_key_that_is_being_added_are_backed_up(
    rotated_directory: RotatedDataDirectory, tmp_path: Path
) -> None:
    """Members that have it seal under it, while another is waited for."""
    token = rotated_directory.domain.propose(AddDomainKey())
    DomainTokenFiles(rotated_directory.disk).write_pending_domain_token(token)
    rotated_directory.domain.install(token)
    coming = rotated_directory.domain.state.newest_key_id
    rotated_directory.store_key("key", coming, coming)
    manifest = write_unencrypted_file(rotated_directory.data, tmp_path / "keystead.backup")
    assert (manifest.domain_keys, manifest.version) == ([coming.hex()], rotated_directory.domain.state.version - 1)


def test_the_output_explains_how_to_open_records_under_a_retired_domain_key(
    rotated_directory: RotatedDataDirectory, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """An older backup may have copied records before, and documents after that."""
    rotated_directory.store_key("key", rotated_directory.newest, rotated_directory.newest)
    rotated_directory.change(AddDomainKey())
    rotated_directory.change(RetireDomainKey(rotated_directory.newest))
    write_unencrypted_file(rotated_directory.data, tmp_path / "keystead.backup")
    print_result(verify_backup(tmp_path / "keystead.backup"))
    print_result(
        restore_backup(tmp_path / "keystead.backup", tmp_path / "restored", None, TerminalDialog(), dry_run=True)
    )
    assert capsys.readouterr().err.count(f"reinstate-domain-key {rotated_directory.newest.hex()[:16]}") == 2


def test_backup_fails_if_a_module_file_changes_during_every_attempt(data: Path, tmp_path: Path) -> None:
    """Its file and its root slot belong together; here the file has other content whenever it is read."""
    (data / "module-1" / "module.sealed").symlink_to("/proc/sys/kernel/random/uuid")
    with pytest.raises(OperatorError, match="changed during every attempt"):
        write_unencrypted_file(data, tmp_path / "keystead.backup")
    assert [path.name for path in tmp_path.iterdir()] == ["data"]


def test_backup_fails_for_records_under_a_dropped_domain_key(data: Path, tmp_path: Path) -> None:
    """Who finds out only when he restores has lost them."""
    add_key(data, "key")
    with pytest.raises(OperatorError, match="dropped: 6464646464646464"):
        write_unencrypted_file(data, tmp_path / "keystead.backup")


def test_a_backup_whose_manifest_has_the_wrong_domain_version_is_not_restored(data: Path, tmp_path: Path) -> None:
    """What it says of itself is not signed; the documents in it are."""
    manifest = write_unencrypted_file(data, tmp_path / "keystead.backup")
    unpack_archive(tmp_path / "keystead.backup", tmp_path / "unpacked")
    write_archive(tmp_path / "forged", msgspec.structs.replace(manifest, version=1), tmp_path / "unpacked")
    with pytest.raises(OperatorError, match="does not match its manifest"):
        restore_to_directory(tmp_path / "forged", tmp_path / "restored", None)
    assert not (tmp_path / "restored").exists()


def test_a_backup_is_compared_with_newer_data(data: Path, tmp_path: Path) -> None:
    """Not with an older copy; and if a domain key that it needs is gone from there, it must not bring it back."""
    manifest = write_unencrypted_file(data, tmp_path / "keystead.backup")
    assert find_lost_versions(manifest, data) == []
    with pytest.raises(OperatorError, match="older than the backup"):
        find_lost_versions(msgspec.structs.replace(manifest, version=1), data)
    with pytest.raises(OperatorError, match="destroyed after it was taken: dddddddddddddddd"):
        find_lost_versions(msgspec.structs.replace(manifest, domain_keys=["dd" * 32]), data)


def test_an_analysed_database_still_matches_the_schema(data: Path, tmp_path: Path) -> None:
    """Who has SQLite collect statistics adds tables to it."""
    with closing(sqlite3.connect(data / "repository.sqlite")) as database:
        database.execute("ANALYZE")
        assert database.execute("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_stat1'").fetchone()
    write_unencrypted_file(data, tmp_path / "keystead.backup")


def test_a_database_with_another_schema_is_not_queried(data: Path, tmp_path: Path) -> None:
    """A view in the place of a table could go on for ever, and not even Ctrl-C would end that."""
    with closing(sqlite3.connect(data / "repository.sqlite")) as database:
        database.execute("ALTER TABLE key_tokens RENAME TO others")
        database.execute("CREATE VIEW key_tokens AS SELECT * FROM others")
    with pytest.raises(OperatorError, match="schema does not match"):
        write_unencrypted_file(data, tmp_path / "keystead.backup")


def test_audit_trails_are_not_backed_up(data: Path, tmp_path: Path) -> None:
    """They change with every use, so that no copy of a module's directory would be as it was at one moment."""
    HostDisk(data / "module-1").write("module.sealed", b"sealed")
    HostDisk(data / "module-1" / "audit").write("1.log", b"uses")
    HostDisk(data / "authentication" / "trail-00").write("1.log", b"uses")
    HostDisk(data / "events").write("index.sqlite", b"uses")
    backup = tmp_path / "keystead.backup"
    write_unencrypted_file(data, backup)
    unpack_archive(backup, tmp_path / "unpacked")
    assert [path.name for path in (tmp_path / "unpacked" / "module-1").iterdir()] == ["module.sealed"]
    assert not (tmp_path / "unpacked" / "events").exists()
    assert not list((tmp_path / "unpacked" / "authentication").glob("trail-*"))


@contextmanager
def simulate_full_disk() -> Iterator[None]:
    """Let this process write no long file: what a full disk does to it."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (40_000, before[1]))  # more than SQLite's index of its log
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_no_partial_file_remains_on_a_full_disk(tmp_path: Path) -> None:
    """The command can be given again once there is room."""
    with simulate_full_disk(), pytest.raises(OSError, match="File too large"):
        write_new_file(tmp_path / "request", bytes(50_000))
    assert not list(tmp_path.iterdir())


def test_a_full_disk_is_not_blamed_on_the_backup(data: Path, tmp_path: Path) -> None:
    """It is good, and may be the only one."""
    write_unencrypted_file(data, tmp_path / "keystead.backup")
    with simulate_full_disk(), pytest.raises(OperatorError, match=r"cannot unpack .*: File too large"):
        restore_to_directory(tmp_path / "keystead.backup", tmp_path / "restored", None)
    assert not (tmp_path / "restored").exists()


def add_key(data: Path, name: str) -> None:
    """Add the record of a key under the domain's own domain key."""
    with closing(sqlite3.connect(data / "repository.sqlite")) as database, database:
        database.execute("INSERT OR IGNORE INTO domain_keys (id, writable, added) VALUES (?, 1, 0)", (b"d" * 32,))
        record = (name, "123456789012", "us-east-1", b"head", b"h" * 32, b"d" * 32)
        database.execute(
            "INSERT INTO keys (key_id, account, region, head, head_hash, head_domain_key) VALUES (?, ?, ?, ?, ?, ?)",
            record,
        )


def test_lost_keys_are_named(data: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Who gives a directory up is told of every key that only it has, up to a hundred."""
    write_unencrypted_file(data, tmp_path / "keystead.backup")
    for number in range(102):
        add_key(data, f"key-{number:03}")
    print_result(
        restore_backup(tmp_path / "keystead.backup", tmp_path / "restored", data, TerminalDialog(), dry_run=True)
    )
    told = capsys.readouterr().err
    assert "a restore loses key key-000\n" in told
    assert "a restore loses key key-101\n" in told


def test_nothing_is_created_in_a_mistyped_directory(data: Path, tmp_path: Path) -> None:
    """A dry run does nothing, whatever it is given."""
    write_unencrypted_file(data, tmp_path / "keystead.backup")
    with pytest.raises(OperatorError, match="failed verification"):
        preview_restore(tmp_path / "keystead.backup", tmp_path / "restored", tmp_path / "mistyped")
    assert not (tmp_path / "mistyped").exists()


def forge_genesis_file(data: Path) -> None:
    path = data / "domain" / "genesis"
    path.write_bytes(forge_genesis(path.read_bytes()))


def test_a_forged_domain_is_neither_backed_up_nor_compared_with(data: Path, tmp_path: Path) -> None:
    manifest = write_unencrypted_file(data, tmp_path / "first")
    forge_genesis_file(data)
    with pytest.raises(ForbiddenError, match="failed verification"):
        write_unencrypted_file(data, tmp_path / "second")
    with pytest.raises(ForbiddenError, match="failed verification"):
        find_lost_versions(manifest, data)


def test_a_backup_with_a_forged_domain_fails_verification(data: Path, tmp_path: Path, capsys) -> None:
    manifest = write_unencrypted_file(data, tmp_path / "genuine")
    unpacked = tmp_path / "unpacked"
    unpack_archive(tmp_path / "genuine", unpacked)
    forge_genesis_file(unpacked)
    files = [build_manifest_entry(file.path, unpacked / file.path) for file in manifest.files]
    write_archive(tmp_path / "forged", msgspec.structs.replace(manifest, files=files), unpacked)
    assert run_cli(["backup", "verify", str(tmp_path / "forged")]) == ExitStatus.REFUSED
    assert "failed verification" in capsys.readouterr().err


def test_a_manifest_cannot_hide_a_domain_key_that_the_backup_needs(rotated_directory, tmp_path: Path) -> None:
    rotated_directory.store_key("key", rotated_directory.newest, rotated_directory.newest)
    manifest = write_unencrypted_file(rotated_directory.data, tmp_path / "genuine")
    unpack_archive(tmp_path / "genuine", tmp_path / "unpacked")
    write_archive(tmp_path / "forged", msgspec.structs.replace(manifest, domain_keys=[]), tmp_path / "unpacked")
    with pytest.raises(ForbiddenError, match="does not match its manifest"):
        print_result(verify_backup(tmp_path / "forged"))


def test_a_database_with_another_schema_is_not_compared(data: Path, tmp_path: Path) -> None:
    write_unencrypted_file(data, tmp_path / "backup")
    with closing(sqlite3.connect(data / "repository.sqlite")) as database:
        database.execute("CREATE VIEW others AS SELECT * FROM key_tokens")
    with pytest.raises(OperatorError, match="schema does not match"):
        print_result(restore_backup(tmp_path / "backup", tmp_path / "restored", data, TerminalDialog(), dry_run=True))

    async def compare() -> None:
        upgrade(tmp_path / "live.sqlite")
        async with open_database_context(str(tmp_path / "live.sqlite")) as live:
            await _compare_with_file(live, data / "repository.sqlite")

    with pytest.raises(OperatorError, match="schema does not match"):
        asyncio.run(compare())
