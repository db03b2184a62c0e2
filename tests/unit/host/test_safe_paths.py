"""Secrets are not written where other users could replace them, and their links are not followed."""

import os
import stat
from pathlib import Path

import pytest

from keystead.admin.backup.files.commands import inspect_backup, restore_to_directory
from keystead.admin.domain.operators import generate_key
from keystead.admin.domain.signing import load_submitter_key
from keystead.admin.provision.setup.production_host import lock_state_directory
from keystead.backup.full import create
from keystead.backup.full.create import _copy_files
from keystead.backup.settings.reading import _read_file
from keystead.errors import ForbiddenError
from keystead.host.safe_paths import TrustedOwners, format_runuser_prefix, read_regular_file, resolve_private_directory
from keystead.host.system import HostDisk
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.backup_files import write_unencrypted_file
from tests.unit.backup.data_directories import data as data  # noqa: PLC0414  # a fixture
from tests.unit.host.ownership import ADA, BEN, ROOT, give_to_another_user

TRUSTED_OWNERS = TrustedOwners({ROOT, BEN}, {ROOT, BEN})


def make_directory_status(user: int, group: int, mode: int) -> os.stat_result:
    """Return the status of such a folder."""
    return os.stat_result((stat.S_IFDIR | mode, 1, 1, 1, user, group, 0, 0, 0, 0))


@pytest.mark.parametrize(
    ("user", "group", "mode", "objection"),
    [
        (BEN, BEN, 0o700, ""),
        (ROOT, ROOT, 0o755, ""),
        (BEN, BEN, 0o775, ""),  # as most systems make folders
        (ROOT, ROOT, 0o1777, ""),  # /tmp
        (ADA, ADA, 0o700, "belongs to another user"),
        (ADA, ADA, 0o1777, "belongs to another user"),
        (BEN, BEN, 0o777, "can be written by every user"),
        (BEN, ADA, 0o770, "can be written by a group"),
        (BEN, ADA, 0o1770, ""),
    ],
)
def test_a_directory_is_unsafe_if_untrusted_users_can_replace_its_entries(
    user: int, group: int, mode: int, objection: str
) -> None:
    """The owner can, and whoever may write to the folder, unless its sticky bit is set."""
    assert TRUSTED_OWNERS.explain_why_unsafe(make_directory_status(user, group, mode)) == objection


def test_a_directory_is_only_as_safe_as_its_parents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The owner of a parent folder could replace the whole path."""
    folder = tmp_path / "theirs" / "ours"
    folder.mkdir(parents=True)
    assert resolve_private_directory(folder) == folder.resolve()
    give_to_another_user(folder.parent, monkeypatch)
    with pytest.raises(ForbiddenError, match="belongs to another user"):
        resolve_private_directory(folder)


def test_the_error_for_root_explains_how_to_become_the_owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert format_runuser_prefix(tmp_path) == format_runuser_prefix(tmp_path / "missing") == ""
    monkeypatch.setattr("os.geteuid", lambda: tmp_path.stat().st_uid + 1)
    assert format_runuser_prefix(tmp_path) == f"runuser -u {tmp_path.owner()} -- "


def test_a_symlink_is_checked_by_its_target(tmp_path: Path) -> None:
    """The target of the link counts."""
    (tmp_path / "open").mkdir()
    (tmp_path / "open").chmod(0o777)
    (tmp_path / "link").symlink_to(tmp_path / "open")
    with pytest.raises(ForbiddenError, match="every user"):
        resolve_private_directory(tmp_path / "link")


def test_no_backup_is_unpacked_where_another_user_could_change_it(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And no file is left."""
    theirs, backup = tmp_path / "theirs", tmp_path / "keystead.backup"
    theirs.mkdir()
    write_unencrypted_file(data, backup)
    (theirs / "copy").write_bytes(backup.read_bytes())
    give_to_another_user(theirs, monkeypatch)
    with pytest.raises(ForbiddenError, match="someone else could replace"):
        inspect_backup(theirs / "copy")
    with pytest.raises(ForbiddenError, match="someone else could replace"):
        restore_to_directory(backup, theirs / "restored", None)
    assert [path.name for path in theirs.iterdir()] == ["copy"]


def test_no_private_key_is_made_where_another_user_could_replace_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The domain would list another user's key as an operator."""
    give_to_another_user(tmp_path, monkeypatch)
    with pytest.raises(ForbiddenError, match="someone else could replace"):
        generate_key(tmp_path / "ada", "")
    assert not list(tmp_path.iterdir())


def test_a_backup_follows_no_link_of_another_user(data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the backup would contain what only root can read."""
    (tmp_path / "secret").write_bytes(b"of root")
    for place in (data / "notes", data / "module-1" / "notes"):
        place.parent.mkdir(exist_ok=True)
        place.symlink_to(tmp_path / "secret")
        assert read_regular_file(place) == b"of root"  # a link of one's own is good
        with monkeypatch.context() as patch:
            give_to_another_user(place, patch)
            with pytest.raises(ForbiddenError, match="link that another user made"):
                write_unencrypted_file(data, tmp_path / "keystead.backup", root_slots=True)
        place.unlink()


def test_no_key_is_used_through_a_symlink_that_a_service_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Root would act as the operator whose key only root can read."""
    key = OperatorKey.generate(SystemRandomness(), "ada")
    (tmp_path / "ada").write_bytes(key.dump())
    placed = tmp_path / "data" / "coordinator" / "operator_key"
    placed.parent.mkdir(parents=True)
    placed.symlink_to(tmp_path / "ada")
    assert load_submitter_key(tmp_path / "data", None).public_key == key.public_key  # a link of one's own is good
    give_to_another_user(placed, monkeypatch)
    with pytest.raises(ForbiddenError, match="link that another user made"):
        load_submitter_key(tmp_path / "data", None)


def test_a_write_never_reuses_an_existing_temporary_file_or_symlink(tmp_path: Path) -> None:
    """Another user could place a link or a readable file under the temporary name."""
    (tmp_path / "victim").write_bytes(b"precious")
    (tmp_path / "key.new").symlink_to(tmp_path / "victim")
    HostDisk(tmp_path).write("key", b"secret")
    assert (tmp_path / "victim").read_bytes() == b"precious"
    assert not (tmp_path / "key").is_symlink()


def test_no_file_is_overwritten_through_a_link_of_another_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Secrets are overwritten before they are removed."""
    (tmp_path / "victim").write_bytes(b"precious")
    (tmp_path / "key").symlink_to(tmp_path / "victim")
    give_to_another_user(tmp_path / "key", monkeypatch)
    with pytest.raises(ForbiddenError, match="link that another user made"):
        HostDisk(tmp_path).remove("key")
    assert (tmp_path / "victim").read_bytes() == b"precious"


def test_reading_creates_no_directory(tmp_path: Path) -> None:
    """A mistyped name does not create a folder."""
    assert HostDisk(tmp_path / "mistyped").read("genesis") is None
    assert not list(tmp_path.iterdir())


def test_a_directory_that_becomes_a_symlink_is_not_followed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A captured role could replace it between the listing and the reading."""
    theirs, secret = tmp_path / "module-1" / "notes", tmp_path / "secret"
    for folder, content in ((theirs, b"theirs"), (secret, b"of root")):
        folder.mkdir(parents=True)
        (folder / "file").write_bytes(content)

    def replace(_: Path) -> bool:
        theirs.rename(tmp_path / "moved")
        theirs.symlink_to(secret)
        return True

    monkeypatch.setattr(create, "_is_included_file", replace)
    assert create._read_files(tmp_path / "module-1") == {Path("notes/file"): b"theirs"}  # noqa: SLF001 - a race


def test_the_link_of_another_user_to_a_directory_is_not_followed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "private").mkdir()
    link = tmp_path / "data" / "module-1"
    link.parent.mkdir()
    link.symlink_to(tmp_path / "private")
    (tmp_path / "copy").mkdir()
    give_to_another_user(link, monkeypatch)
    # Without root, the directories above the link seem to have changed their owner as well.
    monkeypatch.setattr(TrustedOwners, "explain_why_unsafe", lambda *_: "")
    with pytest.raises(ForbiddenError, match="symbolic link that another user made"):
        resolve_private_directory(link)
    with pytest.raises(ForbiddenError, match="symbolic link that another user made"):
        _copy_files(link.parent, tmp_path / "copy", root_slots=False)
    with pytest.raises(ForbiddenError, match="symbolic link that another user made"):
        _read_file(link / "tls.key")


def test_a_host_is_not_set_up_in_the_directory_of_another_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: tmp_path.stat().st_uid + 1)
    with pytest.raises(ForbiddenError, match="run the command as that user"), lock_state_directory(tmp_path):
        pass
