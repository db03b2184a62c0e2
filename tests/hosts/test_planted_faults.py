"""Some rows of ``tests/acceptance/faults/test_planted_faults.py`` under systemd."""

import json

import pytest

from tests.acceptance.probes import wait_until
from tests.hosts.joining import wait_for_status
from tests.hosts.machines import Machine
from tests.hosts.one_host import set_up_host
from tests.hosts.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]


def list_codes(host: Machine) -> set[str]:
    return {finding["code"] for finding in json.loads(host.try_run("keystead status --json").stdout)["findings"]}


def wait_for_module(host: Machine) -> None:
    wait_until(lambda: host.try_run("keystead health --config /etc/keystead/module-1.toml").returncode == 0)


def follow_advice(host: Machine, what: str, introduction: str) -> None:
    """Wait for a finding, and run the command at the end of its next step."""
    step = wait_for_status(host, what).partition(what)[2].splitlines()[1]
    host.run(step.partition(introduction)[2])


def test_status_names_each_fault_with_a_step_that_works(site: Site) -> None:
    host = set_up_host(site, " --events")
    usual = list_codes(host)
    assert usual.isdisjoint({"crashes-not-counted", "disk-unwritable"})

    host.run("systemctl stop keystead-events")
    follow_advice(host, "keystead-events does not answer", "if it was stopped: ")

    host.run("systemctl kill --signal STOP keystead-coordinator")
    follow_advice(host, "the coordinator service runs, but does not answer", "restart it: ")

    host.run("chmod u-w /var/lib/keystead/authentication")
    wait_for_status(host, "(Permission denied): /var/lib/keystead/authentication (authentication)")
    host.run("keystead health --config /etc/keystead/authentication.toml")
    host.run("chmod u+w /var/lib/keystead/authentication")

    for _ in range(3):
        host.run("systemctl restart keystead-module@1")
        wait_for_module(host)
    wait_until(lambda: list_codes(host) <= usual)

    for _ in range(3):
        host.run("systemctl kill --signal KILL keystead-module@1")
        wait_for_module(host)
    wait_for_status(host, "module-1 has crashed 3 times")
