"""The device service does not take its module's word for who is a member."""

import pytest

from keystead.core.domain.domain_token import hash_token
from keystead.errors import NotExportable, PromiseMissing, SignatureError
from keystead.services.device.domain import DomainMembershipTracker
from tests.simulators.forgery import forge_token
from tests.unit.core.domain.example_domain import NAMES, PARTIES, SUCCESSOR


@pytest.fixture
def tracker():
    return DomainMembershipTracker(lambda: PARTIES)


def test_a_forged_token_is_refused(tracker):
    token = forge_token(SUCCESSOR.encoded)
    promises = [PARTIES.make_install_promise(name, hash_token(token)) for name in NAMES]
    with pytest.raises(SignatureError):
        tracker.accept_token(token, promises)


def test_a_token_without_promises_is_refused(tracker):
    with pytest.raises(PromiseMissing):
        tracker.accept_token(SUCCESSOR.encoded, ())


def test_a_member_without_a_device_gets_no_domain_keys(tracker):
    with pytest.raises(NotExportable):
        tracker.get_hsm_public_key(PARTIES.state.members[0].id)
