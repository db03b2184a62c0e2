"""A rehearsal must not take the original's place in its target unnoticed."""

import pytest

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.settings import continuous, notices
from keystead.backup.state import copy_mark
from keystead.errors import ForbiddenError
from keystead.output.printing import TerminalDialog
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_a_copy_asks_before_it_backs_up_to_the_target_of_a_stopped_original(site, host, monkeypatch):
    copy = site.restore_host("copy")
    choices = notices.build_choices(str(site.target), host.keys, None)
    monkeypatch.setattr(continuous, "FIRST_SEGMENT_TIMEOUT_SECONDS", 0)
    with pytest.raises(ForbiddenError, match="backups were not set up"):
        continuous.start_shipping(copy.data, choices, None, ResultBuilder(TerminalDialog()))
    assert list(site.target.iterdir()) == [host.stream]

    copy_mark.take_over(copy.data)
    continuous.start_shipping(copy.data, choices, None, ResultBuilder(TerminalDialog()))
    assert len(list(site.target.iterdir())) == 2
