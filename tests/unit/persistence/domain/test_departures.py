"""The time by which a module had left is never too early, and copying the documents does not keep it recent."""

import os
import shutil

import pytest

from keystead.core.domain.change_request import RemoveMember
from keystead.host.system import HostDisk
from keystead.persistence.domain.departures import find_last_departure
from tests.simulators.modules import ModuleDomain

FAR_FUTURE_SECONDS = 8_000_000_000
NOW = 2 * FAR_FUTURE_SECONDS * 1000


@pytest.fixture
def state(tmp_path):
    domain = ModuleDomain(2).install_domain_key()
    (tmp_path / "genesis").write_bytes(domain.genesis)
    domain.publish(HostDisk(tmp_path), 1)
    assert find_last_departure(tmp_path, domain.state, NOW) == 0
    domain.change(RemoveMember(domain.hosts[1].member.id, lost=False))
    domain.publish(HostDisk(tmp_path), 2)
    return domain.state


def test_a_late_copy_has_the_expiry_of_its_request(tmp_path, state):
    os.utime(tmp_path / "token-00000002", (0, FAR_FUTURE_SECONDS))
    assert 0 < find_last_departure(tmp_path, state, NOW) < FAR_FUTURE_SECONDS * 1000


def test_a_copy_that_resets_file_times_does_not_hide_the_departure(tmp_path, state):
    copy = shutil.copytree(tmp_path, tmp_path / "copy")
    os.utime(copy / "token-00000002", (0, 0))
    assert find_last_departure(copy, state, NOW) >= find_last_departure(tmp_path, state, NOW)


def test_damaged_documents_leave_all_events_in_doubt(tmp_path, state):
    content = (tmp_path / "genesis").read_bytes()
    (tmp_path / "genesis").write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    assert find_last_departure(tmp_path, state, NOW) == NOW
