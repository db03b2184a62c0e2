"""An endpoint file that is missing, or that a service's user cannot read."""

from pathlib import Path

import pytest

from keystead.host import endpoint
from keystead.host.terminal import ExitStatus
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host


def test_an_unreadable_endpoint_file_means_that_the_root_key_is_not_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(path: Path) -> bytes:
        raise PermissionError(path)

    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "endpoint.json").touch()
    monkeypatch.setattr(Path, "read_bytes", deny)  # os.access still succeeds, because it asks for the real user
    assert not endpoint.should_store_credentials(tmp_path)


@pytest.mark.parametrize("command", ["status", "env"])
def test_a_restored_installation_is_not_reported_as_missing(site, host, command):
    site.run_command(command, "--data", "restored", status=ExitStatus.NOT_FOUND)
    assert "keystead restore --help" in site.messages
    site.run_command(command, "--data", site.restore_host("restored").data, status=ExitStatus.NOT_FOUND)
    assert "has not been started here yet" in site.messages
