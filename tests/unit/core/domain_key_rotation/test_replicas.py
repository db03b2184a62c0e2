"""States of replicas that a real server shows only for a moment."""

import pytest

from keystead.core.domain_key_rotation.replicas import Replica, describe_lag
from keystead.core.failures import CURE_SEPARATOR


@pytest.mark.parametrize(
    "row",
    [("startup", None, None, None), ("catchup", 5, 5, None), ("streaming", None, None, None), ("streaming", 5, 5, 1)],
)
def test_a_standby_is_no_archiver_whatever_its_name(row):
    replica = Replica("pg_receivewal", *row)
    assert not replica.is_archiver
    assert not replica.has_flushed(6)
    assert not replica.has_flushed(None)


def test_a_base_backup_delays_the_drop_but_needs_no_operator():
    replica = Replica("pg_basebackup", "backup", None, None, None)
    assert not replica.is_archiver
    assert CURE_SEPARATOR not in describe_lag(replica, "keystead")
