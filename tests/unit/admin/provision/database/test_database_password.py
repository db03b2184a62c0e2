"""``keystead host password`` gives every role the new password, also when it is interrupted."""

from pathlib import Path

import pytest

from keystead.admin.provision.changes.single_settings import replace_password
from keystead.admin.provision.database import database_password
from keystead.host import open_directories
from keystead.host.config import production
from keystead.host.system import HostDisk
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result
from tests.unit.admin.provision.host_files import make_host

ROLES = ["authentication", "coordinator", "cryptography"]


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the data of a host whose database accepts any password."""

    async def accept(*_: object) -> None:
        pass

    monkeypatch.setattr(database_password, "require_usable_database", accept)
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("former\n")
    state = make_host(".") / production.STATE_DIRECTORY.relative_to("/")
    for role in ROLES:
        HostDisk(state / role).write(production.PASSWORD_FILE, b"*:*:*:*:former\n")
    HostDisk(state / "storage").write(production.PASSWORD_FILE, b"*:*:*:*:own\n")
    (tmp_path / "new").write_text("new\n")
    return state


def run_password(root: Path) -> Result:
    return replace_password(root, root / "new", TerminalDialog())


@pytest.mark.parametrize("replaced", range(len(ROLES) + 1))
def test_an_interrupted_replacement_can_be_repeated(
    tmp_path: Path, state: Path, replaced: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No role keeps the former password. One with a database user of its own keeps its own."""
    left = iter(range(replaced))

    def interrupted(folder: int, source: Path, name: str) -> None:
        if next(left, None) is None:
            raise KeyboardInterrupt
        move(folder, source, name)

    move = open_directories.move_file_into_directory
    monkeypatch.setattr(open_directories, "move_file_into_directory", interrupted)
    if replaced < len(ROLES):
        with pytest.raises(KeyboardInterrupt):
            run_password(tmp_path)
    monkeypatch.setattr(open_directories, "move_file_into_directory", move)
    run_password(tmp_path)
    found = {path.parent.name: path.read_text().strip() for path in state.glob(f"*/{production.PASSWORD_FILE}")}
    assert found == dict.fromkeys(ROLES, "*:*:*:*:new") | {"storage": "*:*:*:*:own"}


@pytest.mark.usefixtures("state")
def test_the_current_password_is_not_called_new(tmp_path: Path) -> None:
    for message in ("use the password in", "nothing was changed"):
        assert message in run_password(tmp_path).lines[0]
