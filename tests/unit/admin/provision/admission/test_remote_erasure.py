"""One answer covers only the drops that the operator was asked about."""

from unittest.mock import Mock

import pytest

from keystead.admin.erasure.drop import PlannedDrop
from keystead.admin.erasure.outcome import Outcome
from keystead.admin.provision.admission.erasure_calls import RemoteResult
from keystead.admin.provision.admission.remote_erasure import _append_token, _confirm_drops
from keystead.core.domain.change_request import DropDomainKey
from tests.simulators.bounded_domain import BoundedDomain


@pytest.mark.parametrize(
    ("key", "later", "parked", "asks"),
    [(b"a", [b"b"], (), False), (b"c", [], (), True), (b"a", [b"c"], (), True), (b"a", [], (b"member",), True)],
)
def test_a_host_cannot_extend_a_confirmation(key, later, parked, asks):
    approval = Mock()
    _confirm_drops(approval, None, PlannedDrop(DropDomainKey(key, (), parked), later), [b"a", b"b"], Mock())
    assert approval.confirm_change.called is asks


def test_a_token_that_is_not_the_next_one_is_ignored():
    domain = BoundedDomain()
    result = RemoteResult(Outcome(), newest_token=(domain.tokens[-1], {}))
    assert _append_token(domain.read_directory(), result) is None
