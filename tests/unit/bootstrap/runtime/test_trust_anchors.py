"""A module accepts the domains of other regions only if its configuration pins them."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from keystead.bootstrap.runtime.trust_anchors import (
    PARTNER_DOMAIN_POLL_INTERVAL_SECONDS,
    TrustedRegions,
    watch_partner_domains,
)
from keystead.core.domain.change_request import AddDomainKey
from keystead.errors import OperatorError
from keystead.host.config.module_schema import PartnerDomain, TrustedRegionsConfiguration
from keystead.host.config.toml_io import dump
from keystead.host.system import HostDisk
from tests.simulators.loop import simulate
from tests.simulators.modules import ModuleDomain
from tests.simulators.regions import FAR, NEAR


@pytest.fixture(scope="module")
def domain() -> ModuleDomain:
    """Return the domain of another region, at version 2."""
    domain = ModuleDomain(1).install_domain_key()
    domain.change(AddDomainKey())
    return domain


def write_partner_configuration(folder: Path, domain: str) -> Path:
    """Pin a domain for the far region, and return the configuration file."""
    file = folder / "partners.toml"
    file.write_text(dump(TrustedRegionsConfiguration([PartnerDomain(FAR, str(folder / "domain"), domain)])))
    return file


def test_a_partner_has_the_newest_state_in_its_documents(tmp_path: Path, domain: ModuleDomain) -> None:
    """Each region has the newest state of its pinned domain. Other regions have none."""
    disk = HostDisk(tmp_path / "domain", public=True)
    domain.publish(disk, 0)
    domain.publish(disk, 1)
    partners = TrustedRegions(write_partner_configuration(tmp_path, domain.state.domain.hex()))
    assert partners.get_domain_state(FAR) is None
    assert not partners.is_region_untrusted(NEAR)  # not read yet
    partners.refresh()
    first = partners.get_domain_state(FAR)
    assert first is not None
    assert (first.domain, first.version) == (domain.state.domain, 1)
    domain.publish(disk, 2)
    partners.refresh()
    assert partners.get_domain_state(FAR) == domain.state
    assert partners.get_domain_state(NEAR) is None
    assert [partners.is_region_untrusted(one) for one in (NEAR, FAR)] == [True, False]


def test_only_the_pinned_domain_is_accepted_as_a_partner(tmp_path: Path, domain: ModuleDomain) -> None:
    """The id decides, whoever wrote the documents."""
    domain.publish(HostDisk(tmp_path / "domain", public=True), 0)
    partners = TrustedRegions(write_partner_configuration(tmp_path, bytes(32).hex()))
    with pytest.raises(OperatorError, match="does not contain a valid chain of tokens"):
        partners.refresh()
    assert partners.get_domain_state(FAR) is None
    assert not partners.is_region_untrusted(NEAR)


def test_a_module_keeps_running_without_partners_and_reports_each_failure(tmp_path: Path) -> None:
    """A missing file is not an error, since keys of a single region need no partners."""
    complaints: list[str] = []
    told = asyncio.Event()

    def complain(what: str) -> None:
        complaints.append(what)
        if len(complaints) > 1:
            told.set()

    async def story() -> None:
        following = asyncio.create_task(watch_partner_domains(TrustedRegions(tmp_path / "none.toml"), complain))
        wrong = asyncio.create_task(
            watch_partner_domains(TrustedRegions(write_partner_configuration(tmp_path, "no id")), complain)
        )
        await told.wait()
        await asyncio.sleep(2 * PARTNER_DOMAIN_POLL_INTERVAL_SECONDS)
        following.cancel()
        wrong.cancel()

    simulate(story)
    assert [one.partition(":")[0] for one in set(complaints)] == ["OperatorError"]


WATCH_UNDER_SECCOMP = """
import asyncio, os, sys
from pathlib import Path
from keystead.bootstrap.runtime.process import run_event_loop
from keystead.bootstrap.runtime.trust_anchors import TrustedRegions, watch_partner_domains
from keystead.primitives.process_hardening import harden_process
os.cpu_count = lambda: len(os.sched_getaffinity(0))  # how Python 3.13 sizes a thread pool
assert harden_process(strict=False, confined=True).confined

async def print_first_problem():
    problems = asyncio.Queue()
    watcher = asyncio.create_task(watch_partner_domains(TrustedRegions(Path(sys.argv[1])), problems.put_nowait))
    print(await problems.get())
    watcher.cancel()

run_event_loop(print_first_problem())
"""


def test_the_partner_file_is_read_under_the_seccomp_filter(tmp_path: Path) -> None:
    """The reported problem is the invalid ID in the file, and not a forbidden system call."""
    command = [sys.executable, "-c", WATCH_UNDER_SECCOMP, write_partner_configuration(tmp_path, "no id")]
    assert subprocess.check_output(command, text=True).startswith("OperatorError")
