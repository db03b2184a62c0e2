"""A host whose database has lost changes stays with the stream that has them."""

import pytest

from keystead.errors import ChangesStopped
from tests.simulators import backup_host
from tests.unit.admin.backup import commanded_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, commanded_host.host


@pytest.mark.parametrize("change", ["setup --to elsewhere", "recipient replace --recovery-key new.key"])
def test_a_reverted_host_leaves_its_stream_only_after_the_recovery(site, host, change):
    (site.folder / "elsewhere").mkdir()
    command = ("backup", *change.split(), "--data", host.data)
    revert = host.take_snapshot()
    host.create_key()
    host.ship()
    revert()
    host.start_coordinator()
    with pytest.raises(ChangesStopped):
        host.ship()

    site.run_command(*command, status=3)
    assert "would hide the later changes" in site.messages
    assert site.restore()["gaps"] == []

    site.run_command("repository", "recover", "--yes", "--data", host.data)
    site.run_command(*command)
