"""What ``keystead status`` tells people to do."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.admin.status.next_steps import find_problems, find_systemd_service_problems
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.advice import Selection, select_cluster, select_installation
from keystead.identifiers import DomainId, ModuleId
from keystead.services.frontend.health import FrontEndHealth
from tests.unit.admin.status.examples import SYSTEMD, select_layout

HEALTHY_FRONT_END = dict.fromkeys(FrontEndHealth.__struct_fields__, True)
DATA = Path("data")


@pytest.fixture(autouse=True)
def systemd_layout():
    with select_layout(SYSTEMD):
        yield


def make_domain_status(*modules: ModuleStatus, in_flight: int | None = None) -> DomainStatus:
    """Return the status of a domain at version 2."""
    return DomainStatus(DomainId(bytes(32)), 2, bytes(32), in_flight, "", modules)


def make_module_status(name: str = "module-1", *, reachable: bool = True, version: int | None = 2) -> ModuleStatus:
    """Return the status of a module."""
    return ModuleStatus(ModuleId(bytes(16)), name, reachable, version=version)


PROBLEM_CASES: dict[str, tuple[dict[str, bool], DomainStatus | None, list[str]]] = {
    "nothing": (HEALTHY_FRONT_END, make_domain_status(make_module_status()), []),
    "no process": ({}, None, ["keystead up --data data"]),
    "no front end": ({}, make_domain_status(make_module_status()), ["read data/logs/cryptography.log"]),
    "no coordinator": (HEALTHY_FRONT_END, None, ["read data/logs/coordinator.log"]),
    "a lost module": (
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status(reachable=False)),
        ["--data data remove-module --lost module-1"],
    ),
    "a lost module of no domain": (
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status("", reachable=False)),
        ["start it"],
    ),
    "a new module": (
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status("", version=None)),
        ["docs/how-to/add-and-remove-modules.md"],
    ),
    "a module that is behind": (
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status(version=1)),
        ["keystead domain status --data data"],
    ),
    "an installation": (
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status(version=1), in_flight=3),
        ["keystead domain status --data data"],
    ),
    **{
        f"no {name}": (HEALTHY_FRONT_END | {name: False}, make_domain_status(make_module_status()), [""])
        for name in HEALTHY_FRONT_END
    },
}


@pytest.mark.parametrize(("parts", "found", "expected"), PROBLEM_CASES.values(), ids=PROBLEM_CASES)
def test_each_problem_has_a_next_step(parts: dict[str, bool], found: DomainStatus | None, expected: list[str]) -> None:
    """A command where there is one."""
    with select_installation(Selection(data=DATA)):
        told = list(find_problems(parts, found, DATA))
    assert len(told) == len(expected)
    assert all(words in one.next_step for one, words in zip(told, expected, strict=True))


def test_next_steps_use_the_service_manager_if_it_runs_the_services() -> None:
    """``keystead up`` would refuse its data directory, which has no logs."""

    def steps(parts: dict[str, bool], found: Any) -> str:
        return " ".join(one.next_step for one in find_problems(parts, found, DATA))

    assert "systemctl start keystead.target" in steps({}, None)
    assert "journalctl -u keystead-cryptography" in steps({}, make_domain_status())


def test_removing_a_running_module_is_never_advised() -> None:
    """On an overloaded host, it misses the coordinator's timeout."""
    (told,) = find_problems(
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status(reachable=False)),
        DATA,
        running=["module-1"],
    )
    assert "although it runs" in told.what
    assert "--lost" not in told.next_step


def test_a_lost_host_is_one_problem() -> None:
    """Its module is not another one."""
    lost = make_module_status("host-b-module-1", reachable=False)
    (told,) = find_problems(
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status("host-a-module-1"), lost),
        DATA,
        ["host-b"],
    )
    assert "keystead domain request --data data remove-host --lost host-b" in told.next_step


def test_several_lost_hosts_are_removed_by_one_request() -> None:
    """A request for one of them would wait for the other."""
    (told,) = find_problems(
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status("host-a-module-1")),
        DATA,
        ["host-c", "host-b"],
    )
    assert told.next_step.endswith("remove-host --lost host-b host-c")


def test_abandoning_names_the_lost_modules_that_the_change_does_not_wait_for() -> None:
    """Their releases would be needed too."""
    awaited = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    waiting = make_domain_status(
        make_module_status("host-a-module-1"),
        awaited,
        make_module_status("host-c-module-1", reachable=False),
        in_flight=3,
    )
    _, told = find_problems(HEALTHY_FRONT_END, waiting, DATA, ["host-b", "host-c"])
    assert told.next_step.endswith("abandon --lost host-b-module-1 --lost host-c-module-1")


def test_abandoning_is_not_advised_once_all_have_promised() -> None:
    """The coordinator would deny it."""
    awaited = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    spreading = replace(make_domain_status(awaited, in_flight=3), stage="spreading")
    _, told = find_problems(HEALTHY_FRONT_END, spreading, DATA, ["host-b"])
    assert "abandon" not in told.next_step


def test_a_pending_change_is_reported_with_the_modules_it_waits_for() -> None:
    """And with the way out, since it keeps the request that removes a lost host from being installed."""
    lost = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    _, told = find_problems(
        HEALTHY_FRONT_END,
        make_domain_status(make_module_status("host-a-module-1"), lost, in_flight=3),
        DATA,
        ["host-b"],
    )
    assert told.what == "a change of the domain waits for host-b-module-1"
    assert told.next_step.endswith("keystead domain request --data data abandon --lost host-b-module-1")


def test_failing_services_are_reported_with_their_units() -> None:
    reports = {
        "link": None,
        "audit": MonitoringReport("the archive is full", ()),
        "events": MonitoringReport("", ()),
        "device-1": None,
    }
    assert [one.what for one in find_systemd_service_problems(reports)] == [
        "keystead-link does not answer",
        "keystead-audit is not ready: the archive is full",
        "keystead-device@1 does not answer",
    ]


def test_the_pod_of_a_removed_module_is_not_only_told_to_be_admitted() -> None:
    domain = make_domain_status(make_module_status(), make_module_status(""))
    with select_cluster(("--namespace", "kms")):
        (problem,) = find_problems(HEALTHY_FRONT_END, domain, DATA)
    assert "if you have removed the module, lower modules.count" in problem.next_step


@pytest.mark.parametrize("component", ["primary", "repository"])
def test_a_removal_is_not_advised_without_the_database(component: str) -> None:
    components, domain = HEALTHY_FRONT_END | {component: False}, make_domain_status(make_module_status())
    _, problem = find_problems(components, domain, DATA, ["host-b"])
    assert "--lost" not in problem.next_step
    assert "disaster-recovery.md" in problem.next_step


@pytest.mark.parametrize("hosts", [[], ["host-b"]])
def test_abandoning_is_left_to_the_removal_of_a_host(hosts: list[str]) -> None:
    awaited = replace(make_module_status("host-b-module-1", reachable=False), waited_for=True)
    domain = make_domain_status(make_module_status(), awaited, in_flight=3)
    problems = find_problems(HEALTHY_FRONT_END, domain, DATA, hosts)
    assert any("abandons a rotation's change by itself" in problem.next_step for problem in problems) == bool(hosts)
