"""The backup writer of ``keystead up`` can read its settings, also if root has written them."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.backup.full import recovery_keys


def test_the_writers_settings_belong_to_the_owner_of_the_data_directory():
    with TemporaryDirectory() as data:
        owner = os.geteuid() or 65534
        os.chown(data, owner, -1)
        recovery_keys.write_writer_keys(Path(data), recovery_keys.WriterKeys())
        assert {path.stat().st_uid for path in Path(data).rglob("*")} == {owner}
