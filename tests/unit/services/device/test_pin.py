"""The file with a device's PIN."""

import pytest

from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import OperatorError
from keystead.host.system import HostDisk
from keystead.services.device.pin import PinFile


def test_a_file_above_the_limit_is_refused_before_the_device_sees_its_first_line(tmp_path):
    file = tmp_path / "pin"
    file.write_bytes(b"1234\n".ljust(MAX_FILE_BYTES))
    assert PinFile(file, HostDisk(tmp_path)).read() == "1234"
    file.write_bytes(b"1234\n".ljust(MAX_FILE_BYTES + 1))
    with pytest.raises(OperatorError, match="larger than 4 MiB"):
        PinFile(file, HostDisk(tmp_path)).read()
