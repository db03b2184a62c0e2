"""Finds out whether the volume of a directory is mounted, in memory, shared with another one, or visibly encrypted.

``system`` is the directory that holds ``etc``, ``proc`` and ``sys``.
"""

import os
import re
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import NotFoundError
from keystead.primitives import presence

_ENCRYPTED_DEVICE_UUID_PREFIXES: Final = ("CRYPT-LUKS", "CRYPT-PLAIN")
"""What cryptsetup puts in front of a mapping's UUID. Its other kinds, such as ``CRYPT-VERITY``, do not encrypt."""
MEMORY_FILE_SYSTEMS: Final = frozenset({"tmpfs", "ramfs", "devtmpfs"})
_OCTAL_ESCAPE_PATTERN: Final = re.compile(r"\\([0-7]{3})")
"""How fstab(5) and the kernel write a space in a path."""


class _Mount(msgspec.Struct, frozen=True):
    point: Path
    device_number: str
    source: str
    file_system: str
    root: Path
    """The directory of the file system that appears at ``point``."""


def require_mounted(path: Path, system: Path = Path("/")) -> None:
    """Raise NotFoundError if ``/etc/fstab`` puts a path on a volume that is not mounted.

    Files written there would be on the disk below the mount point, and would vanish once the volume is mounted.
    """
    if (point := find_missing_volume(path, system)) is not None:
        raise NotFoundError(
            f"the volume that /etc/fstab lists for {point} is locked or not mounted",
            f"unlock it if it is encrypted (docs/how-to/disk-encryption.md), and run: mount {point}",
        )


def find_missing_volume(path: Path, system: Path = Path("/")) -> Path | None:
    """Return the mount point that ``/etc/fstab`` lists for a path's volume, if nothing is mounted there.

    An unused line does not count if the path is on a volume that is mounted below it, as ``/mnt/backup`` is.
    """
    real, mounts = Path(os.path.realpath(path)), _read_mounts(system)
    if not mounts:  # there is no /proc, so nothing is known
        return None
    above = [mount for mount in mounts if real.is_relative_to(mount.point)]
    volumes = [mount.point for mount in above if not _repeats_own_place(mount, above)]
    missing = [point for point in _list_unmounted_points(mounts, system) if real.is_relative_to(point)]
    return min((point for point in missing if not any(path.is_relative_to(point) for path in volumes)), default=None)


def find_mount_point(path: Path, system: Path = Path("/")) -> Path:
    """Return where the volume of a resolved path is mounted, or is to be. This does not touch that volume."""
    mounts = _read_mounts(system)
    points = {Path("/"), *(mount.point for mount in mounts), *_list_unmounted_points(mounts, system)}
    return max(filter(path.is_relative_to, points))


def _list_unmounted_points(mounts: list[_Mount], system: Path) -> set[Path]:
    mounted = {Path("/"), *(mount.point for mount in mounts)}
    rows = _read_table(system / "etc/fstab")
    listed = {Path(fields[1]) for fields in rows if fields[1:] and fields[1].startswith("/")}
    # Resolving the point of a mounted share would hang with that share.
    return {Path(os.path.realpath(point)) for point in listed - mounted} - mounted


def _repeats_own_place(mount: _Mount, others: list[_Mount]) -> bool:
    """Whether a mount only shows the directory that is there anyway, as those of systemd's sandbox do."""
    return any(
        other.device_number == mount.device_number and other.root / mount.point.relative_to(other.point) == mount.root
        for other in others
        if other.point in mount.point.parents
    )


def is_in_memory(directory: Path, system: Path = Path("/")) -> bool:
    """Return whether a restart of the host erases a directory, as it does ``/tmp`` on many systems."""
    devices = {mount.device_number for mount in _read_mounts(system) if mount.file_system in MEMORY_FILE_SYSTEMS}
    return os.path.isdir(directory) and _read_device_number(directory) in devices  # noqa: PTH112 - never raises


def is_lost_with(copy: Path, original: Path, system: Path = Path("/")) -> bool:
    """Return whether a directory is in memory, or on the file system or the disks of another one; raises OSError."""
    numbers = [_identify_file_system(path, system) for path in (copy, original)]
    return _is_on_same_disks(*numbers, system=system) or is_in_memory(copy, system)


def _is_on_same_disks(copy: str, original: str, *, system: Path) -> bool:
    disks, original_disks = (_list_disks(system / "sys/dev/block" / number) for number in (copy, original))
    return disks <= original_disks


def _list_disks(device: Path) -> set[str]:
    """Return the disks below a partition, a logical volume or an array in sysfs. Anything else stands for itself."""
    if lower := list(presence.glob(device, "slaves/*")):
        return {disk for member in lower for disk in _list_disks(member)}
    real = Path(os.path.realpath(device))
    return {real.parent.name if os.path.lexists(real / "partition") else real.name}


def _identify_file_system(path: Path, system: Path) -> str:
    number, mounts = _read_device_number(path), _read_mounts(system)
    if any(mount.device_number == number for mount in mounts):
        return number
    # The files of each Btrfs subvolume have a number of their own, but its mount has that of the file system.
    mount = _find_mount(path, mounts)
    return mount.device_number if mount is not None and mount.file_system == "btrfs" else number


def _read_device_number(path: Path) -> str:
    device = path.stat().st_dev
    return f"{os.major(device)}:{os.minor(device)}"


def list_unencrypted(directory: Path, system: Path = Path("/")) -> list[str]:
    """Return the places that can hold a directory's secrets and are not visibly encrypted.

    These are the directory itself, its entries if they are on other volumes, and swap space.
    """
    mounts = _read_mounts(system)
    if _is_path_encrypted(directory, mounts, system):
        entries = sorted(entry for entry in presence.glob(directory, "*") if presence.is_dir(entry))
        places = [str(entry) for entry in entries if not _is_path_encrypted(entry, mounts, system)]
    else:
        places = [str(directory)]
    for name, kind, *_ in _read_table(system / "proc/swaps")[1:]:
        if kind == "file":
            is_safe = _is_path_encrypted(Path(name), mounts, system)
        else:
            is_in_memory = name.startswith("/dev/zram")
            is_safe = is_in_memory or _is_device_encrypted(_find_named_device(name, system))
        if not is_safe:
            places.append(f"the swap space {name}")
    return places


def is_outside_encryption(path: Path, data: Path, system: Path = Path("/")) -> bool:
    """Whether a data directory is on a visibly encrypted volume, while a path is neither on one nor in memory."""
    mounts = _read_mounts(system)
    mount = _find_mount(path, mounts)
    if mount is None or mount.file_system in MEMORY_FILE_SYSTEMS or _is_path_encrypted(path, mounts, system):
        return False
    return presence.is_dir(data) and _is_path_encrypted(data, mounts, system)


def is_mounted_under_own_name(path: Path, system: Path = Path("/")) -> bool:
    """Whether a path is in a bind mount that keeps its directory's name. A container cannot see the whole source."""
    mount = _find_mount(path, _read_mounts(system))
    return mount is not None and mount.point != Path("/") and mount.point.name == mount.root.name


def _find_mount(path: Path, mounts: list[_Mount]) -> _Mount | None:
    real = Path(os.path.realpath(path))
    # The table is in the order of mounting, and a later mount hides an earlier one.
    return next((mount for mount in reversed(mounts) if real.is_relative_to(mount.point)), None)


def _is_path_encrypted(path: Path, mounts: list[_Mount], system: Path) -> bool:
    mount = _find_mount(path, mounts)
    if mount is None:
        return False
    if mount.file_system != "btrfs":
        return _is_device_encrypted(system / "sys/dev/block" / mount.device_number)
    # Btrfs reports no real device number, and can span several devices.
    name = _find_named_device(mount.source, system).name
    devices = [
        device for own in presence.glob(system, f"sys/fs/btrfs/*/devices/{name}") for device in own.parent.iterdir()
    ]
    return bool(devices) and all(map(_is_device_encrypted, devices))


def _find_named_device(name: str, system: Path) -> Path:
    return system / "sys/class/block" / Path(os.path.realpath(system / name.lstrip("/"))).name


def _is_device_encrypted(device: Path) -> bool:
    """Return whether a block device in sysfs encrypts, or lies only on devices that do, as with LVM or RAID."""
    uuid = _read_table(device / "dm/uuid")
    if uuid and uuid[0][0].startswith(_ENCRYPTED_DEVICE_UUID_PREFIXES):
        return True
    lower = list(presence.glob(device, "slaves/*"))
    return bool(lower) and all(map(_is_device_encrypted, lower))


def _read_mounts(system: Path) -> list[_Mount]:
    """Return the mounts of this process; proc_pid_mountinfo(5) describes the fields."""
    mounts = []
    for fields in _read_table(system / "proc/self/mountinfo"):
        file_system, source, *_ = fields[fields.index("-") + 1 :]
        mounts.append(_Mount(Path(fields[4]), fields[2], source, file_system, Path(fields[3])))
    return mounts


def _read_table(file: Path) -> list[list[str]]:
    """Return the fields of each line except comments; nothing if the file cannot be read."""
    try:
        lines = file.read_text(errors="surrogateescape").splitlines()
    except OSError:
        return []
    rows = [line.split() for line in lines if line.strip() and not line.lstrip().startswith("#")]
    return [[_OCTAL_ESCAPE_PATTERN.sub(lambda match: chr(int(match[1], 8)), field) for field in row] for row in rows]
