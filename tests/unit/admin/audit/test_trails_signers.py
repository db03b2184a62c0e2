"""Every host keeps its first module in ``module-1``, whatever the domain calls it."""

from msgspec.structs import replace

from keystead.admin.audit import trails
from tests.simulators.parties import make_domain_member
from tests.simulators.three_hosts import Domain


def test_the_trail_of_an_added_host_is_not_taken_for_that_of_the_first():
    state = Domain(is_named=False).state
    signers = vars(trails)["_find_allowed_signers"]([state], "module-1")
    names = {state.members_by_id[signer].name for signer in signers}
    assert names == {"module-1", "host-b-module-1", "host-c-module-1"}


def test_a_recovered_module_may_write_in_the_directory_of_a_lost_one():
    before = Domain(is_named=False).state
    recovered = make_domain_member("module-3")
    find_signers = vars(trails)["_find_allowed_signers"]
    assert recovered.id in find_signers([replace(before, members=(recovered,)), before], "module-1")
    assert recovered.id not in find_signers([replace(before, members=(*before.members, recovered)), before], "module-1")
