"""Which of the data directories that were set aside are removed."""

from pathlib import Path

import pytest

from keystead.services.database import former_data
from keystead.services.database.former_data import OldDataDirectory

DAY_MS = 24 * 3600 * 1000
NOW_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("ages_and_sizes", "removed"),
    [
        ([(6, 10), (1, 10)], []),
        ([(8, 10), (1, 10)], [0]),
        ([(8, 10)], [0]),
        ([(1, 1)] * 12, [0, 1]),
        ([(3, 100), (2, 100), (1, 100)], [0]),
        ([(2, 10), (1, 900)], [0]),
    ],
)
def test_copies_are_limited_by_age_number_and_size(ages_and_sizes: list[tuple[int, int]], removed: list[int]) -> None:
    copies = [
        OldDataDirectory(Path(str(n)), NOW_MS - days * DAY_MS, size) for n, (days, size) in enumerate(ages_and_sizes)
    ]
    assert former_data.select_expired_data_directories(copies, NOW_MS, disk_bytes=1000) == [copies[n] for n in removed]


def test_a_copy_that_was_renamed_is_not_listed(tmp_path: Path) -> None:
    name = former_data.format_old_data_directory_name(NOW_MS)
    for folder in (name, f"{name}-keep", "99999999T999999.000000Z"):
        (tmp_path / folder / "base").mkdir(parents=True)
        (tmp_path / folder / "base" / "1").write_bytes(b"abc")
    assert former_data.list_old_data_directories(tmp_path) == [OldDataDirectory(tmp_path / name, NOW_MS, 3)]
    assert former_data.list_old_data_directories(tmp_path / "missing") == []
