"""Every host keeps its first module in ``module-1``, whatever the domain calls it."""

from keystead.admin.audit import trails
from tests.simulators.three_hosts import Domain


def test_the_trail_of_an_added_host_is_not_taken_for_that_of_the_first():
    state = Domain(is_named=False).state
    signers = vars(trails)["_find_allowed_signers"]([state], "module-1")
    names = {state.members_by_id[signer].name for signer in signers}
    assert names == {"module-1", "host-b-module-1", "host-c-module-1"}
