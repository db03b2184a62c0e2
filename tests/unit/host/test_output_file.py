"""An output file appears only when it is complete, and replaces no file by accident."""

import errno
import os
import re
import signal
from pathlib import Path

import pytest

import keystead
from keystead.errors import ForbiddenError
from keystead.host.open_directories import open_directory
from keystead.host.output_file import create_output_file


def refuse_link(*_, **__):
    raise PermissionError(errno.EPERM, "this file system has no hard links")


@pytest.fixture(params=["unnamed", "named", "without links"])
def path(request, tmp_path, monkeypatch):
    """Return the file to write, on a file system with or without unnamed files and hard links."""
    if request.param == "without links":
        monkeypatch.setattr(os, "link", refuse_link)
    if request.param != "unnamed":
        monkeypatch.setattr(os, "O_TMPFILE", 0)  # opening the directory for writing then fails
    return tmp_path / "output"


def write(path, *, overwrite=False, meanwhile=lambda: None):
    with create_output_file(path, overwrite=overwrite, advice="choose another") as file:
        file.write(b"new")
        meanwhile()


def fail():
    raise KeyboardInterrupt


def test_a_complete_file_is_private_and_alone(path):
    write(path)
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o600)
    assert list(path.parent.iterdir()) == [path]


def test_a_failure_leaves_nothing_and_keeps_the_old_file(path):
    with pytest.raises(KeyboardInterrupt):
        write(path, meanwhile=fail)
    assert list(path.parent.iterdir()) == []
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt):
        write(path, overwrite=True, meanwhile=fail)
    assert [file.read_bytes() for file in path.parent.iterdir()] == [b"old"]


def test_a_file_that_appears_meanwhile_is_kept(path):
    with pytest.raises(ForbiddenError, match="already exists"):
        write(path, meanwhile=lambda: path.write_bytes(b"other"))
    assert [file.read_bytes() for file in path.parent.iterdir()] == [b"other"]


def test_a_broken_link_counts_as_a_file(path):
    path.symlink_to("missing")
    with pytest.raises(ForbiddenError, match="already exists"):
        write(path)


def test_a_link_that_replaces_an_open_directory_is_not_followed(path):
    backups, moved, other = (path.parent / name for name in ("backups", "moved", "other"))
    backups.mkdir()
    other.mkdir()
    with open_directory(backups) as directory:
        backups.rename(moved)
        backups.symlink_to(other)
        with create_output_file(backups / "copy", overwrite=False, advice="", directory=directory) as file:
            file.write(b"new")
    assert ([file.read_bytes() for file in moved.iterdir()], list(other.iterdir())) == ([b"new"], [])


def test_a_public_file_gets_its_mode(path):
    with create_output_file(path, overwrite=False, advice="", mode=0o640) as file:
        file.write(b"new")
    assert path.stat().st_mode & 0o777 == 0o640


def test_a_directory_that_may_only_be_written_takes_the_file(path, monkeypatch):
    real_open, syncs = os.open, []

    def open_unless_directory(name, flags, *more, **options):
        if (name, flags) == (path.parent, os.O_RDONLY | os.O_NONBLOCK):
            raise PermissionError(errno.EACCES, "root may read every directory, so the test refuses instead")
        return real_open(name, flags, *more, **options)

    monkeypatch.setattr(os, "open", open_unless_directory)
    monkeypatch.setattr(os, "sync", lambda: syncs.append(path.read_bytes()))
    write(path)
    assert syncs == [b"new"]


@pytest.mark.parametrize("stop", [signal.SIGHUP, signal.SIGQUIT, signal.SIGTERM])
def test_a_signal_during_the_writing_leaves_nothing(path, stop, request):
    inherited = signal.signal(stop, signal.SIG_DFL)  # nohup and a shell's background jobs ignore some of them
    request.addfinalizer(lambda: signal.signal(stop, inherited))
    with pytest.raises(SystemExit):
        write(path, meanwhile=lambda: signal.raise_signal(stop))
    assert list(path.parent.iterdir()) == []


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_while_the_file_gets_its_name_leaves_it_complete(path, monkeypatch, stop):
    real_link = os.link

    def link(source, target, **options):
        if target == path:
            signal.raise_signal(stop)
        real_link(source, target, **options)

    monkeypatch.setattr(os, "link", link)
    with pytest.raises((KeyboardInterrupt, SystemExit)):
        write(path)
    assert {file: file.read_bytes() for file in path.parent.iterdir()} == {path: b"new"}


def test_a_file_that_changes_meanwhile_is_not_replaced(path):
    path.write_bytes(b"old")
    with pytest.raises(ForbiddenError, match="has changed"):
        write(path, overwrite=True, meanwhile=lambda: path.write_bytes(b"newer"))
    assert [file.read_bytes() for file in path.parent.iterdir()] == [b"newer"]


def test_a_replaced_file_keeps_its_extended_attributes(path):
    path.write_bytes(b"old")
    os.setxattr(path, "user.retention", b"7 years")
    write(path, overwrite=True)
    assert (path.read_bytes(), os.getxattr(path, "user.retention")) == (b"new", b"7 years")


def test_commands_write_files_only_through_this_module():
    """A new command cannot write its output in a way of its own, unless somebody adds it here with a reason."""
    package = Path(keystead.__file__).parent
    writing = re.compile(r"""\.write_(bytes|text)\(|open\(.*["'][wxa]b?["']|O_CREAT|delete=False|shutil\.copyfile\(""")
    sources = [file for layer in ("admin", "cli", "client", "output") for file in (package / layer).rglob("*.py")]
    writers = {str(file.relative_to(package)) for file in sources if writing.search(file.read_text())}
    assert writers <= {
        *("admin/pod_agent.py", "client/streams.py"),  # pipes and devices
        "admin/provision/changes/operator_keys.py",  # overwrites a key in order to destroy it
        "admin/provision/key_replacement/command.py",  # a tar stream into an output file
        "admin/provision/setup/compose_host.py",  # appends to the operator's .env
        # The others fill temporary directories:
        *("admin/backup/common/replay_options.py", "admin/backup/common/writer.py", "admin/backup/restore/contents.py"),
        *("admin/cluster/mirror.py", "admin/cluster/pod_command.py", "admin/provision/setup/init.py"),
        "client/import_profile.py",
    }
