"""What cannot be read does not pass for absent."""

import ast
import errno
import os
import re

import pytest

from keystead.host.data_directory import DataDirectory
from keystead.primitives import presence
from tests.acceptance.service import REPOSITORY

QUESTIONS = (presence.exists, presence.is_file, presence.is_dir, presence.is_symlink)


@pytest.fixture
def tree(tmp_path):
    for name in ("a/audit/1.log", "a/.hidden", "b/audit/2.log", "c/other", "file"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for name, target in {"link": "a", "dangling": "nothing", "loop": "loop"}.items():
        (tmp_path / name).symlink_to(target)
    return tmp_path


def fail_below(monkeypatch, directory, number):
    """Let each attempt to list a directory, or to look at something in it, fail."""
    real_stat, real_scandir = os.stat, os.scandir

    def check(path, *, fails):
        if fails:
            raise OSError(number, os.strerror(number), str(path))
        return path

    def stat(path, **options):
        return real_stat(check(path, fails=str(path).startswith(f"{directory}/")), **options)

    monkeypatch.setattr(os, "stat", stat)
    monkeypatch.setattr(os, "scandir", lambda path: real_scandir(check(path, fails=str(path) == str(directory))))


@pytest.mark.parametrize("name", ["a", "file", "link", "dangling", "loop", "nothing", "file/below", "nul\0"])
def test_a_readable_path_gets_the_usual_answers(tree, name):
    path = tree / name
    assert [ask(path) for ask in QUESTIONS] == [path.exists(), path.is_file(), path.is_dir(), path.is_symlink()]


@pytest.mark.parametrize("pattern", ["*", "*/audit", "*/audit/*.log", "a/*", "a/[!.]*", "[ab]", "file", "nothing/*"])
def test_a_readable_directory_has_the_usual_matches(tree, pattern):
    assert sorted(presence.glob(tree, pattern)) == sorted(tree.glob(pattern))


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO, errno.ESTALE])
@pytest.mark.parametrize("ask", QUESTIONS)
def test_an_error_is_no_answer(tree, monkeypatch, ask, number):
    fail_below(monkeypatch, tree, number)
    with pytest.raises(OSError, match=os.strerror(number)):
        ask(tree / "file")


@pytest.mark.parametrize("pattern", ["*/audit", "*/*", "a/audit/*"])
def test_a_failing_disk_does_not_shorten_the_matches(tree, monkeypatch, pattern):
    fail_below(monkeypatch, tree / "a", errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        list(presence.glob(tree, pattern))


@pytest.mark.parametrize("pattern", ["[ab]/audit", "[ab]/a*"])
def test_the_directory_of_another_user_is_skipped_only_on_request(tree, monkeypatch, pattern):
    fail_below(monkeypatch, tree / "b", errno.EACCES)
    with pytest.raises(PermissionError):
        list(presence.glob(tree, pattern))
    assert list(presence.glob(tree, pattern, skips_forbidden=True)) == [tree / "a/audit"]


def test_the_root_of_a_volume_can_be_searched_without_root(tree, monkeypatch):
    (tree / "lost+found").mkdir()
    fail_below(monkeypatch, tree / "lost+found", errno.EACCES)
    assert len(list(presence.glob(tree, "*/audit/*.log"))) == 3


def test_a_walk_finds_hidden_files_and_follows_no_link(tree):
    assert sorted(presence.walk(tree)) == sorted(tree.rglob("*"))


def test_a_failing_disk_does_not_shorten_a_walk(tree, monkeypatch):
    fail_below(monkeypatch, tree / "b/audit", errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        list(presence.walk(tree))


def test_the_root_of_a_volume_can_be_walked_without_root(tree, monkeypatch):
    (tree / "lost+found").mkdir()
    fail_below(monkeypatch, tree / "lost+found", errno.EACCES)
    assert tree / "lost+found" in list(presence.walk(tree))


def test_a_data_directory_on_a_failing_disk_does_not_pass_for_a_new_one(tmp_path, monkeypatch):
    fail_below(monkeypatch, tmp_path, errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        DataDirectory(tmp_path).read_installation()


def read_shipped_programs():
    """The scripts in ``deploy`` and the chart's templates contain Python too."""
    paths = [*(REPOSITORY / "src").rglob("*.py"), *(REPOSITORY / "deploy/helm").rglob("*")]
    paths += [*(REPOSITORY / "deploy/systemd").iterdir(), *(REPOSITORY / "deploy").rglob("*.py")]
    return [path.read_text() for path in paths if path.is_file() and path.suffix != ".pyc"]


def test_the_program_does_not_ask_the_methods_that_hide_errors():
    names = "exists|is_file|is_dir|is_symlink"
    # The methods of os.DirEntry raise their errors.
    hiding = re.compile(rf"(?<!dir_entry)\.({names})\((\)|follow_symlinks)|\bPath\.({names})\b|(?<!presence)\.r?glob\(")
    found = [line for text in read_shipped_programs() for line in text.splitlines() if hiding.search(line)]
    assert found == [], "use keystead.primitives.presence"


def test_each_other_walk_of_the_program_says_what_to_do_about_errors():
    trees = [ast.parse(text) for text in read_shipped_programs() if re.search(r"(?<!presence)\.f?walk\(", text)]
    calls = [ast.unparse(node) for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call)]
    walks = [call for call in calls if re.match(r"(?!presence)[\w.]+\.f?walk\(", call)]
    assert walks
    assert [call for call in walks if not re.search("on_?error=", call)] == []
