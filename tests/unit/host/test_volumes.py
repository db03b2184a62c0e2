"""Volumes are judged from the kernel's tables. ``tests/hosts/test_disk_encryption.py`` uses a real kernel."""

import os
from pathlib import Path

import pytest

from keystead.errors import NotFoundError
from keystead.host import volumes
from keystead.host.volumes import list_unencrypted, require_mounted

DATA = Path("/srv/key data/keystead")
NUMBERS = {"plain": "8:1", "luks": "253:0", "lvm": "253:1", "mixed": "253:2", "verity": "253:3"}


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def link(path: Path, target: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


def mount(system: Path, point: Path, device: str, file_system: str = "ext4") -> None:
    escaped, number = str(point).replace(" ", "\\040"), NUMBERS[device] if file_system == "ext4" else "0:40"
    with (system / "proc/self/mountinfo").open("a") as table:
        table.write(f"1 1 {number} / {escaped} rw shared:1 - {file_system} /dev/{device} rw\n")


@pytest.fixture
def system(tmp_path: Path) -> Path:
    devices = tmp_path / "sys/class/block"
    for name, number in NUMBERS.items():
        (devices / name).mkdir(parents=True)
        link(tmp_path / "sys/dev/block" / number, devices / name)
    for name, uuid in {"luks": "CRYPT-LUKS2-1", "lvm": "LVM-1", "mixed": "LVM-2", "verity": "CRYPT-VERITY-1"}.items():
        write(devices / name / "dm/uuid", f"{uuid}\n")
    for upper, lower in ("luks", "plain"), ("lvm", "luks"), ("mixed", "luks"), ("mixed", "plain"), ("verity", "plain"):
        link(devices / upper / "slaves" / lower, devices / lower)
    write(tmp_path / "proc/self/mountinfo", "")
    mount(tmp_path, Path("/"), "plain")
    return tmp_path


@pytest.mark.parametrize("device", NUMBERS)
def test_a_volume_is_encrypted_only_if_all_that_it_lies_on_is(system: Path, device: str) -> None:
    mount(system, DATA.parent, device)
    assert list_unencrypted(DATA, system) == ([] if device in {"luks", "lvm"} else [str(DATA)])


def test_only_an_encrypted_data_directory_makes_other_disks_unfit_for_its_secrets(system: Path) -> None:
    data, plain = system / "data", Path("/srv/restored")
    mount(system, Path("/run"), "plain", "tmpfs")
    data.mkdir()
    assert not volumes.is_outside_encryption(plain, data, system)
    mount(system, data, "luks")
    assert volumes.is_outside_encryption(plain, data, system)
    assert not volumes.is_outside_encryption(data / "incoming", data, system)
    assert not volumes.is_outside_encryption(Path("/run/restored"), data, system)
    assert not volumes.is_outside_encryption(plain, data / "absent", system), "this is no production host"


def test_every_device_of_btrfs_counts(system: Path) -> None:
    mount(system, DATA, "luks", "btrfs")
    link(system / "sys/fs/btrfs/id/devices/luks", system / "sys/class/block/luks")
    assert not list_unencrypted(DATA, system)
    link(system / "sys/fs/btrfs/id/devices/plain", system / "sys/class/block/plain")
    assert list_unencrypted(DATA, system)


def test_swap_and_other_volumes_inside_the_directory_count(system: Path) -> None:
    data = system / "data"
    (data / "module-1").mkdir(parents=True)
    mount(system, data, "luks")
    mount(system, data / "module-1", "plain")
    swaps = ("/dev/luks partition", "/dev/zram0 partition", "/dev/plain partition", "/swap file", f"{data}/swap file")
    write(system / "proc/swaps", "\n".join(("Filename Type", *swaps)))
    assert list_unencrypted(data, system) == [f"{data}/module-1", "the swap space /dev/plain", "the swap space /swap"]


def test_a_volume_in_fstab_must_be_mounted(system: Path) -> None:
    lines = ("# /dev/old /srv ext4", "/dev/luks /srv/key\\040data/ ext4 nofail", "/dev/plain none swap", "damaged")
    write(system / "etc/fstab", "\n".join(lines))
    require_mounted(Path("/srv/other"), system)
    with pytest.raises(NotFoundError, match="/srv/key data is locked or not mounted"):
        require_mounted(DATA, system)
    mount(system, DATA.parent, "luks")
    require_mounted(DATA, system)


def test_an_unused_line_above_a_mounted_volume_does_not_count(system: Path) -> None:
    write(system / "etc/fstab", "/dev/xvdb /srv auto nofail")
    assert volumes.find_missing_volume(DATA, system) == Path("/srv")
    with (system / "proc/self/mountinfo").open("a") as table:  # as ReadWritePaths does
        table.write(f"1 1 {NUMBERS['plain']} /srv/other /srv/other rw - ext4 /dev/plain rw\n")
    assert volumes.find_missing_volume(Path("/srv/other"), system) == Path("/srv")
    mount(system, DATA.parent, "luks")
    assert volumes.find_missing_volume(DATA, system) is None
    write(system / "etc/fstab", "/dev/xvdb /srv auto nofail\n/dev/lvm /srv/key\\040data/keystead ext4")
    assert volumes.find_missing_volume(DATA, system) == DATA


def test_subvolumes_of_btrfs_are_one_file_system_although_their_files_have_other_devices(system: Path) -> None:
    subvolumes = Path("/proc"), Path("/dev")  # two directories whose devices differ, and are not in the table
    assert not volumes.is_lost_with(*subvolumes, system)
    for subvolume in subvolumes:
        mount(system, subvolume, "plain", "btrfs")
    assert volumes.is_lost_with(*subvolumes, system)


def test_partitions_and_logical_volumes_of_one_disk_are_lost_together(tmp_path: Path) -> None:
    data, target = Path("/proc"), Path("/dev")  # two directories whose devices differ

    def place(directory: Path, device: str) -> None:
        number = directory.stat().st_dev
        entry = tmp_path / f"sys/dev/block/{os.major(number)}:{os.minor(number)}"
        entry.unlink(missing_ok=True)
        link(entry, tmp_path / device)

    for partition in ("sda/sda1", "sda/sda2", "sdb/sdb1"):
        write(tmp_path / partition / "partition", "1")
    for volume, partition in (("root", "sda/sda2"), ("mirror", "sda/sda1"), ("mirror", "sdb/sdb1")):
        link(tmp_path / volume / "slaves" / Path(partition).name, tmp_path / partition)
    place(data, "root")
    for device, is_lost in {"sda/sda1": True, "sdb/sdb1": False, "mirror": False}.items():
        place(target, device)
        assert volumes.is_lost_with(target, data, tmp_path) == is_lost
