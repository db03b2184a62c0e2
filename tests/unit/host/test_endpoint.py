"""Root changes a production host's identity store as a service's user, who cannot read the endpoint file."""

from pathlib import Path

import pytest

from keystead.host import endpoint


def test_an_unreadable_endpoint_file_means_that_the_root_key_is_not_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(path: Path) -> bytes:
        raise PermissionError(path)

    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "endpoint.json").touch()
    monkeypatch.setattr(Path, "read_bytes", deny)  # os.access still succeeds, because it asks for the real user
    assert not endpoint.should_store_credentials(tmp_path)
