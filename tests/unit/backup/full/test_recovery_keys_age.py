"""A recipient knows the age of its recovery key, however late it is added."""

import msgspec
import pytest

from keystead.backup.full.recovery_keys import WriterKeys, add_recipient, load_or_create_recovery_key, read_recovery_key
from keystead.primitives.digest import sha256


@pytest.mark.parametrize(
    ("comment", "created"), [("# created: 1970-01-01T01:00:07+01:00", 7_000), ("# created: yesterday", 0), ("", 0)]
)
def test_the_age_comes_from_the_file(tmp_path, comment, created) -> None:
    file = tmp_path / "recovery.key"
    identity = load_or_create_recovery_key(file)
    assert read_recovery_key(file).created == pytest.approx(identity.created, abs=1)
    file.write_text(f"{comment}\n{identity.format()}\n")
    (recipient,) = add_recipient(WriterKeys(), read_recovery_key(file)).recipients
    assert recipient.created == created


def test_the_digest_is_that_of_version_0_10(tmp_path) -> None:
    keys = add_recipient(WriterKeys(), load_or_create_recovery_key(tmp_path / "recovery.key"))
    fields = {name: getattr(keys.recipients[0], name) for name in ("public_key", "salt", "tag_key", "added")}
    assert keys.digest == sha256(msgspec.json.encode({"recipients": [fields], "root_secrets": None})).hex()
