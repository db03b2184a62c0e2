"""A host for the commands that wait for its coordinator."""

import pytest

from keystead.admin.backup.settings import continuous, setup
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files


@pytest.fixture
def host(site, monkeypatch):
    """A host whose coordinator runs whenever a command waits for it."""
    host = site.create_host().set_up()
    monkeypatch.setattr(setup, "_require_running_coordinator", lambda _: None)
    monkeypatch.setattr(setup, "store_keys", recovery_keys.write_writer_keys)
    monkeypatch.setattr(continuous, "_wait_for_first_segment", lambda *_: bool(host.start_backups()))

    def order_backup(data, policy, _dialog):
        continuous_files.write_policy(data, policy)
        host.start_backups().back_up()
        return host.run_round()[-1]

    monkeypatch.setattr(setup, "order_backup", order_backup)
    return host
