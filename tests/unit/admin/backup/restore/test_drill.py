"""A drill on a host succeeds only with that host's keys."""

import shutil

import pytest

from keystead.backup.state.continuous_files import read_drills, read_policy
from keystead.host.terminal import ExitStatus
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

OTHER_INSTALLATION = "the recovery key opens only another installation: use the key of this host"


def test_the_recovery_key_of_another_installation_in_the_target_fails(site, host):
    new = site.create_host("new").set_up("new.key")
    shutil.copytree(site.target, "copy")
    for source in (site.target, "copy"):
        report = site.drill("--data", new.data, "--from", source, status=ExitStatus.FAILED)
        assert report["gaps"] == [OTHER_INSTALLATION]
    shutil.rmtree(new.stream)
    assert site.drill("--data", new.data, status=ExitStatus.FAILED)["gaps"] == [OTHER_INSTALLATION]
    assert (read_policy(new.data).drilled, read_drills(new.data)) == ((), [])


def test_a_host_can_test_another_installation_on_purpose_without_claiming_success(site, host):
    shutil.copytree(site.target, "theirs")
    new = site.create_host("new").set_up("new.key")
    for choice in (("--from", "theirs"), ("--backup", host.stream.name)):
        assert "all keys of this host" in str(site.drill("--data", new.data, *choice, status=6)["left_out"])
        assert "says nothing about this host" in site.messages
        assert "succeeded" not in site.messages
