"""Each finding about the history ends when its advice is followed."""

from pathlib import Path

from keystead.admin.status.domain_history import find_risks, measure_directory
from keystead.core.domain import history_size
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.host.system import HostDisk
from tests.simulators.bounded_domain import SWITCH, BoundedDomain


def test_the_switch_and_the_drops_cure_a_growing_history(tmp_path, monkeypatch):
    monkeypatch.setattr(history_size, "MAX_HISTORY_BYTES", 600_000)
    domain = BoundedDomain(1, switches=False)
    domain.disk = HostDisk(tmp_path)

    def judge(level=8):
        size = measure_directory(tmp_path, domain.state)
        findings = find_risks(domain.state, size, FormatLevelStatus(level, 8, (), ()), Path("data"))
        return {finding.code: finding.next_step for finding in findings}

    assert (list(judge(level=7)), list(judge())) == ([], ["history-not-bounded"])
    domain.rotate(4)
    assert "upgrade finish" in judge(level=7)["history-too-large"]
    assert "--bounded-history" in judge()["history-too-large"]
    domain.change(SWITCH)
    assert judge() == {}
    retired = [domain.retire() for _ in range(6)]
    assert "--retired-keys" in judge()["history-not-pruned"]
    for key in retired:
        domain.drop(key)
    assert judge() == {}
