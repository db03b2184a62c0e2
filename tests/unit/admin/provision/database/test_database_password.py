"""``keystead host password`` gives every role the new password, also when it is interrupted."""

from pathlib import Path

import pytest

from keystead.admin.provision.database import database_password
from keystead.host import open_directories
from keystead.host.config import production
from keystead.host.config.toml_io import dump
from keystead.host.data_directory import INSTALLATION_FILE, Installation
from keystead.host.system import HostDisk

ROLES = ["authentication", "coordinator", "cryptography"]


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the data of a host whose database accepts any password."""

    async def accept(*_: object) -> None:
        pass

    monkeypatch.setattr(database_password, "require_usable_database", accept)
    state = tmp_path / production.STATE_DIRECTORY.relative_to("/")
    installation = Installation("111122223333", "eu-central-1", "00" * 32, "postgresql://keystead@db.example/keystead")
    HostDisk(state).write(str(INSTALLATION_FILE), dump(installation).encode())
    for role in ROLES:
        HostDisk(state / role).write(production.PASSWORD_FILE, b"*:*:*:*:former\n")
    HostDisk(state / "storage").write(production.PASSWORD_FILE, b"*:*:*:*:own\n")
    (tmp_path / "new").write_text("new\n")
    return state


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
            database_password.replace_password(tmp_path, tmp_path / "new", as_json=True)
    monkeypatch.setattr(open_directories, "move_file_into_directory", move)
    database_password.replace_password(tmp_path, tmp_path / "new", as_json=True)
    found = {path.parent.name: path.read_text().strip() for path in state.glob(f"*/{production.PASSWORD_FILE}")}
    assert found == dict.fromkeys(ROLES, "*:*:*:*:new") | {"storage": "*:*:*:*:own"}


@pytest.mark.usefixtures("state")
def test_the_current_password_is_not_called_new(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for message in ("use the new password", "nothing was changed"):
        database_password.replace_password(tmp_path, tmp_path / "new", as_json=False)
        assert message in capsys.readouterr().err
