"""A part holds only files of its own directory."""

import pytest

from keystead.backup.full.parts import encrypt_part
from keystead.errors import FormatError
from keystead.primitives import age


@pytest.mark.parametrize("name", ["../installation.toml", "/etc/name", "..", "a/b", ""])
def test_a_name_that_leaves_the_directory_is_rejected(name):
    with pytest.raises(FormatError):
        encrypt_part({name: b"content"}, [age.Identity(bytes(age.SEED_BYTES)).recipient])
