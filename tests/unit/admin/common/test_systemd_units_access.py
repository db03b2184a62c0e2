"""A unit that writes to a share names no mount point. ``tests/hosts/test_shares.py`` shows why."""

from pathlib import Path

import pytest

from keystead.admin.common.systemd_units import format_write_access, renew_write_access


def list_settings(text: str) -> list[str]:
    return [line for line in text.splitlines() if not line.startswith("#")]


@pytest.mark.parametrize(
    ("directory", "setting"),
    [
        ("/no-such-volume/backup", 'ReadWritePaths="-/no-such-volume/backup"'),
        ("/dev/pts/backup", 'ReadWritePaths="-/dev"'),
        ("/proc/backup", "ProtectSystem=full"),
    ],
)
def test_the_directory_above_the_mount_point_is_writable(directory: str, setting: str) -> None:
    assert list_settings(format_write_access(Path(directory))) == [setting]


def test_an_upgrade_renews_the_drop_in_of_an_earlier_version_once(tmp_path: Path) -> None:
    drop_in, paths = tmp_path / "archive.conf", '"/dev/pts/archive" "/100%% full"'
    drop_in.write_text(f"[Unit]\nRequiresMountsFor={paths}\n[Service]\nReadWritePaths={paths}\nNice=1\n")
    for _ in range(2):
        renew_write_access(drop_in)
        expected = ["[Unit]", "[Service]", 'ReadWritePaths="-/dev"', 'ReadWritePaths="-/100%% full"', "Nice=1"]
        assert list_settings(drop_in.read_text()) == expected
