"""``init --start`` finishes a restore only after the answer yes, or ``--take-over``."""

from pathlib import Path

import pytest

from keystead.admin.backup.restore import record
from keystead.admin.provision import finish_restore
from keystead.admin.provision.setup import production_host, take_over
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.state import copy_mark
from keystead.host import terminal
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Result

REVOCATION = "the removal of user/ada"


@pytest.fixture
def steps(monkeypatch):
    """Record the steps that need systemd and running services, in place of running them."""
    taken = []

    def verify(*_):
        taken.append("verify")
        return Result(status=ExitStatus.WAITING)

    monkeypatch.setattr(production_host, "start_services", lambda *_, **__: taken.append("start"))
    monkeypatch.setattr(take_over, "_prepare_archives_again", lambda _: None)
    monkeypatch.setattr(finish_restore, "verify_and_confirm", verify)
    return taken


@pytest.mark.parametrize(("answer", "has_option"), [(False, False), (True, False), (False, True)])
def test_only_consent_ends_a_rehearsal(tmp_path, monkeypatch, steps, answer, has_option):
    options = HostOptions(root=tmp_path, start=True, recovery_keys=(Path("key"),), takes_over=has_option)
    data = options.state_directory
    (data / "coordinator").mkdir(parents=True)
    copy_mark.mark_as_restored(data)
    record.update_record(data, lost_revocations=[REVOCATION])
    monkeypatch.setattr(terminal, "confirm", lambda _: answer)

    result = take_over.start_and_take_over(take_over.ask_first(options), [object()])
    if answer or has_option:
        assert (steps, result.status, result.changed) == (["start", "verify"], ExitStatus.WAITING, True)
        assert not copy_mark.is_known_copy(data)
    else:
        assert (steps, result.status, copy_mark.is_known_copy(data)) == (["start"], ExitStatus.DONE, True)
        assert REVOCATION in str(result.headlines)
        assert "init --start --recovery-key key --take-over" in str(result.remarks)
