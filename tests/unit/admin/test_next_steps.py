"""What ``keystead status`` tells people to do."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.admin.status.next_steps import find_problems, find_systemd_service_problems
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.endpoint import SEPARATE_UNIX_USERS_MODE, SHARED_UNIX_USER_MODE
from keystead.identifiers import DomainId, ModuleId
from keystead.services.frontend.health import FrontEndHealth

WORKING = dict.fromkeys(FrontEndHealth.__struct_fields__, True)
DATA = Path("data")


def domain(*modules: ModuleStatus, in_flight: int | None = None) -> DomainStatus:
    """Return the status of a domain at version 2."""
    return DomainStatus(DomainId(bytes(32)), 2, bytes(32), in_flight, "", modules)


def module(name: str = "module-1", *, reachable: bool = True, version: int | None = 2) -> ModuleStatus:
    """Return the status of a module."""
    return ModuleStatus(ModuleId(bytes(16)), name, reachable, version=version)


SEEN: dict[str, tuple[dict[str, bool], DomainStatus | None, list[str]]] = {
    "nothing": (WORKING, domain(module()), []),
    "no process": ({}, None, ["keystead up --data data"]),
    "no front end": ({}, domain(module()), ["read data/logs/cryptography.log"]),
    "no coordinator": (WORKING, None, ["read data/logs/coordinator.log"]),
    "a lost module": (WORKING, domain(module(reachable=False)), ["--data data remove-module --lost module-1"]),
    "a lost module of no domain": (WORKING, domain(module("", reachable=False)), ["start it"]),
    "a new module": (WORKING, domain(module("", version=None)), ["docs/how-to/add-and-remove-modules.md"]),
    "a module that is behind": (WORKING, domain(module(version=1)), ["keystead domain status --data data"]),
    "an installation": (WORKING, domain(module(version=1), in_flight=3), ["keystead domain status --data data"]),
    **{f"no {name}": (WORKING | {name: False}, domain(module()), [""]) for name in WORKING},
}


@pytest.mark.parametrize(("parts", "found", "expected"), SEEN.values(), ids=SEEN)
def test_each_problem_has_a_next_step(parts: dict[str, bool], found: DomainStatus | None, expected: list[str]) -> None:
    """A command where there is one."""
    told = list(find_problems(parts, found, DATA, SHARED_UNIX_USER_MODE))
    assert len(told) == len(expected)
    assert all(words in one.next_step for one, words in zip(told, expected, strict=True))


def test_a_service_manager_is_asked_where_it_runs_the_roles() -> None:
    """``keystead up`` would refuse its data directory, which has no logs."""

    def steps(parts: dict[str, bool], found: Any) -> str:
        return " ".join(one.next_step for one in find_problems(parts, found, DATA, SEPARATE_UNIX_USERS_MODE))

    assert "systemctl start keystead.target" in steps({}, None)
    assert "journalctl -u keystead-cryptography" in steps({}, domain())


def test_nobody_is_advised_to_remove_a_module_that_runs() -> None:
    """On an overloaded host, it misses the coordinator's timeout."""
    (told,) = find_problems(
        WORKING, domain(module(reachable=False)), DATA, SEPARATE_UNIX_USERS_MODE, running=["module-1"]
    )
    assert "although it runs" in told.what
    assert "--lost" not in told.next_step


def test_a_lost_host_is_one_problem() -> None:
    """Its module is not another one."""
    lost = module("host-b-module-1", reachable=False)
    (told,) = find_problems(
        WORKING, domain(module("host-a-module-1"), lost), DATA, SEPARATE_UNIX_USERS_MODE, ["host-b"]
    )
    assert "keystead domain request --data data remove-host --lost host-b" in told.next_step


def test_several_lost_hosts_are_removed_by_one_request() -> None:
    """A request for one of them would wait for the other."""
    (told,) = find_problems(
        WORKING, domain(module("host-a-module-1")), DATA, SEPARATE_UNIX_USERS_MODE, ["host-c", "host-b"]
    )
    assert told.next_step.endswith("remove-host --lost host-b host-c")


def test_abandoning_names_the_lost_modules_that_the_change_does_not_wait_for() -> None:
    """Their releases would be needed too."""
    awaited = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    waiting = domain(module("host-a-module-1"), awaited, module("host-c-module-1", reachable=False), in_flight=3)
    _, told = find_problems(WORKING, waiting, DATA, SEPARATE_UNIX_USERS_MODE, ["host-b", "host-c"])
    assert told.next_step.endswith("abandon --lost host-b-module-1 --lost host-c-module-1")


def test_abandoning_is_not_advised_once_all_have_promised() -> None:
    """The coordinator would deny it."""
    awaited = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    spreading = replace(domain(awaited, in_flight=3), stage="spreading")
    _, told = find_problems(WORKING, spreading, DATA, SEPARATE_UNIX_USERS_MODE, ["host-b"])
    assert "abandon" not in told.next_step


def test_a_change_is_told_with_whom_it_waits_for() -> None:
    """And with the way out, since it keeps the request that removes a lost host from being installed."""
    lost = ModuleStatus(ModuleId(bytes(16)), "host-b-module-1", reachable=False, waited_for=True)
    _, told = find_problems(
        WORKING, domain(module("host-a-module-1"), lost, in_flight=3), DATA, SEPARATE_UNIX_USERS_MODE, ["host-b"]
    )
    assert told.what == "a change of the domain waits for host-b-module-1"
    assert told.next_step.endswith("keystead domain request --data data abandon --lost host-b-module-1")


def test_roles_that_do_not_work_are_told_with_their_units() -> None:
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
