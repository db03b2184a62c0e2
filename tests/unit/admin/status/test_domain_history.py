"""Each finding about the history ends when its advice is followed."""

from pathlib import Path

from keystead.admin.status.domain_history import find_risks, measure_directory
from keystead.core.domain import history_size
from keystead.host.system import HostDisk
from tests.simulators.bounded_domain import SALT_SWITCH, SWITCH, BoundedDomain


def test_the_switch_and_the_drops_cure_a_growing_history(tmp_path, monkeypatch):
    monkeypatch.setattr(history_size, "MAX_HISTORY_BYTES", 600_000)
    domain = BoundedDomain(1, switches=False)
    domain.disk = HostDisk(tmp_path)

    def judge():
        size = measure_directory(tmp_path, domain.state)
        findings = find_risks(domain.state, size, Path("data"))
        return {finding.code: finding.next_step for finding in findings}

    assert list(judge()) == ["history-not-bounded"]
    domain.rotate(4)
    assert "--bounded-history" in judge()["history-too-large"]
    domain.change(SWITCH)
    domain.change(SALT_SWITCH)
    assert judge() == {}
    retired = [domain.retire() for _ in range(6)]
    assert "--retired-keys" in judge()["history-not-pruned"]
    for key in retired:
        domain.drop(key)
    assert judge() == {}


def test_the_advice_does_not_leave_a_bounded_history_without_salts():
    domain = BoundedDomain(1, switches=False)

    def judge():
        findings = find_risks(domain.state, history_size.HistorySize(0, 0, 0), Path("data"))
        return {finding.code: finding.next_step for finding in findings}

    assert "--bounded-history --salted-branch-ids" in judge()["history-not-bounded"]
    domain.change(SWITCH)
    assert "change-parameters --salted-branch-ids" in judge()["branch-ids-not-salted"]
    domain.change(SALT_SWITCH)
    assert judge() == {}
