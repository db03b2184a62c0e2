"""Follows ``production.md`` and ``disk-encryption.md`` on a virtual machine with a TPM."""

import re
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.hosts import pages
from tests.hosts.virtual_machines import VirtualMachine, build_root_disk

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

PAGE = "disk-encryption.md"
INIT = "keystead init --operator-key key --no-strict --start"
WARNING = "no encryption is visible"
WAIT_FOR_KEYS = "while ((SECONDS < 600)); do keystead status && exit; sleep 10; done; exit 1"
"""Polls rarely, because each attempt competes with the starting services for the one processor."""


def read_script(heading: str, page: str = "production.md") -> str:
    return "\n".join(pages.read_commands(page, heading))


@pytest.fixture(scope="module")
def system() -> Iterator[Path]:
    with TemporaryDirectory(prefix="keystead-vm-") as name:
        build_root_disk(Path(name), read_script("Install the tools"))
        yield Path(name)


@pytest.fixture
def machine(system: Path) -> Iterator[VirtualMachine]:
    with TemporaryDirectory(prefix="keystead-vm-") as name:
        machine = VirtualMachine(Path(name), system)
        try:
            yield machine
        finally:
            machine.lose_power()


def install_on_new_volume(machine: VirtualMachine) -> tuple[str, str]:
    """Set up a host and power it off; return the volume's recovery key and the domain's ID."""
    machine.boot(tpm="own")
    recovery_key = re.findall(r"(?:[a-z]{8}-){7}[a-z]{8}", machine.run(read_script("Create the volume")))[0]
    assert WARNING not in machine.run(INIT)
    domain = machine.run("cat /var/lib/keystead/module-1/pin; sync").strip()
    machine.lose_power()
    return recovery_key, domain


def test_the_volume_is_encrypted_and_opens_unattended_with_its_tpm(machine: VirtualMachine) -> None:
    _, domain = install_on_new_volume(machine)
    assert domain.encode() not in machine.data_disk.read_bytes()

    machine.boot(tpm="own")
    assert WARNING not in machine.run(WAIT_FOR_KEYS)


def test_with_another_tpm_the_volume_opens_only_with_its_recovery_key(machine: VirtualMachine) -> None:
    recovery_key, domain = install_on_new_volume(machine)

    machine.boot(tpm="another")
    assert machine.try_run("systemctl start systemd-cryptsetup@keystead")[0]
    for command in ("keystead status", "keystead init --operator-key key"):
        status, printed = machine.try_run(command)
        assert status
        assert "locked or not mounted" in printed
    assert not machine.run("find /var/lib/keystead -type f")

    recovering = read_script("Unlock with the recovery key", PAGE)
    typing = {"cryptsetup open": f"echo {recovery_key} | cryptsetup open"}
    machine.run(f"export PASSWORD={recovery_key}\n{pages.substitute(recovering, typing)}")
    assert domain[:16] in machine.run(f"sync; {WAIT_FOR_KEYS}")
    slots = machine.run("systemd-cryptenroll /dev/vdb").splitlines()[1:]
    assert sorted(slot.split()[1] for slot in slots) == ["recovery", "tpm2"]
    machine.lose_power()

    machine.boot(tpm="another")
    assert domain[:16] in machine.run(WAIT_FOR_KEYS)


def test_an_existing_host_moves_to_the_volume(machine: VirtualMachine) -> None:
    machine.boot(tpm="own")
    assert WARNING in machine.run(INIT)
    domain = machine.run("cat /var/lib/keystead/module-1/pin").strip()
    stop, move, copy = (
        pages.find_inline_code(PAGE, "Move an existing host", beginning) for beginning in ("systemctl", "mv", "cp")
    )
    machine.run("\n".join([stop, move, read_script("Create the volume"), copy, "sync"]))
    machine.lose_power()

    machine.boot(tpm="own")
    status = machine.run(f"rm -r /var/lib/keystead.plain; {WAIT_FOR_KEYS}")
    assert domain[:16] in status
    assert WARNING not in status
