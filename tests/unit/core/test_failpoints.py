"""Tests that every durable write of the repositories and roles has a failpoint."""

import ast
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import pytest

import keystead
from keystead.core.failpoints import (
    FAILPOINTS,
    DurableWriteKind,
    Failpoint,
    FailpointPosition,
    mark_durable_write,
    set_failpoint_hook,
)

SOURCE = Path(keystead.__file__).parent
REPOSITORIES = [
    SOURCE / "persistence" / f"{name}.py"
    for name in ("domain/domain_tokens", "keys/key_writer", "keys/rewrapping", "domain/rotations")
]
READ_ONLY_METHODS = {"get_latest", "list_accepted_domain_tokens", "list_abandoned_domain_tokens"}
"""Methods that read within a transaction that may write, so that nothing changes meanwhile."""


def list_durable_steps(path: Path) -> Iterator[str]:
    """Return the step of each ``with mark_durable_write(DurableWriteKind.…)``."""
    text = path.read_text()
    for node in ast.walk(ast.parse(text)) if "mark_durable_write(" in text else ():
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "mark_durable_write":
            (step,) = node.args
            assert isinstance(step, ast.Attribute)
            yield step.attr


def list_writing_methods(path: Path, *, outside: bool) -> set[str]:
    """Return the methods with a transaction that may write.

    With ``outside``, only those that do so outside of a step.
    """
    found = set()
    for method in ast.walk(ast.parse(path.read_text())):
        if isinstance(method, ast.AsyncFunctionDef):
            nodes = list(ast.walk(method))
            within = {inner for node in nodes if isinstance(node, ast.With) for inner in ast.walk(node)}
            writing = [node for node in nodes if ast.unparse(node) == "self._database.write"]
            if any(not outside or node not in within for node in writing):
                found.add(method.name)
    return found


@pytest.mark.parametrize("path", REPOSITORIES, ids=lambda path: path.name)
def test_every_write_of_the_repositories_is_a_step(path: Path) -> None:
    """Only methods that read may do without."""
    assert list_writing_methods(path, outside=True) <= READ_ONLY_METHODS


def test_every_listed_reading_method_exists() -> None:
    """The list above has no outdated entries."""
    assert set().union(*(list_writing_methods(path, outside=False) for path in REPOSITORIES)) >= READ_ONLY_METHODS


def test_every_step_is_used_in_one_place() -> None:
    """So a step's name tells where a process stopped."""
    taken = Counter(chain.from_iterable(map(list_durable_steps, SOURCE.rglob("*.py"))))
    assert taken == Counter(step.name for step in DurableWriteKind)


def test_every_sync_of_a_running_service_is_a_durable_step() -> None:
    """Roles write files only through ``HostDisk``. All other code that syncs files creates directories or backups."""
    syncing = {
        path.relative_to(SOURCE).as_posix()
        for path in SOURCE.rglob("*.py")
        if any(call in path.read_text() for call in ("os.fsync(", "fsync_directory("))
    }
    assert syncing == {
        "host/system.py",
        "host/data_directory.py",
        "host/open_directories.py",
        "host/synchronous_files.py",
        "admin/provision/database/grow.py",
        "admin/provision/database/switch.py",
        "backup/full/archive.py",
        "backup/full/encrypted_file.py",
        "backup/target/targets.py",  # the files of a backup target, which are read back
        "host/syncing.py",  # the new files of commands
        "admin/provision/database/database_users.py",
        "admin/provision/database/database_setup.py",
        "admin/provision/setup/install_files.py",
        "admin/provision/changes/operator_keys.py",  # an operator's file
        "admin/provision/setup/production_host.py",
        "admin/provision/changes/service_files.py",
        "admin/repository/recovery_safeguards.py",
        "bootstrap/database_clone.py",
        "services/database/skipped_timelines.py",  # PostgreSQL's files, not the service's own
    }


def test_a_step_has_a_failpoint_on_each_side() -> None:
    """They are reached in order, and the second one is skipped if the step fails."""
    seen: list[Failpoint] = []
    set_failpoint_hook(seen.append)
    try:
        with mark_durable_write(DurableWriteKind.STAGE):
            assert seen == [Failpoint(FailpointPosition.BEFORE, DurableWriteKind.STAGE)]
        with pytest.raises(OSError, match="full"), mark_durable_write(DurableWriteKind.FENCE):
            raise OSError("full")
    finally:
        set_failpoint_hook(None)
    assert [str(point) for point in seen] == ["before-stage", "after-stage", "before-fence"]
    assert len(FAILPOINTS) == 2 * len(DurableWriteKind)
