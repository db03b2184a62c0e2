"""A host stops serving only while a host of the domain serves with a change that it has lacked for some time."""

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.identities.store_reports import LagDetector, StoreReport, select_authentic_reports, sign_report
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import make_person

OTHER = make_person("other", Permission.VOUCH)
FRONT_END = make_person("front-end", Permission.SERVE)
REMOVED = make_person("removed", Permission.VOUCH)


def list_outdated_seconds(own, other, *, lost_at=60, is_serving=True):
    """Return the seconds of a minute in which a host does not serve. The functions give each host's generation."""
    detector, outdated = LagDetector(), []
    for second in range(60):
        written = min(second, lost_at)
        report = StoreReport(OTHER.operator.id, other(written), is_serving, time=-written)
        detector.observe({report.operator: report}, second)
        if detector.check_lag(own(second), second):
            outdated.append(second)
    return outdated


def test_a_host_waits_until_it_has_the_change():
    assert list_outdated_seconds(lambda second: 1 if second < 30 else 2, lambda _: 2) == list(range(11, 30))


def test_a_host_serves_again_once_the_other_one_is_lost():
    assert list_outdated_seconds(lambda _: 1, lambda _: 2, lost_at=20) == list(range(11, 28))


@pytest.mark.parametrize("lost_at", [0, 1, 2])
def test_a_host_that_is_lost_after_its_change_interrupts_nothing(lost_at):
    assert not list_outdated_seconds(lambda _: 1, lambda _: 2, lost_at=lost_at)


def test_a_host_stops_again_as_soon_as_reports_resume():
    """The database takes no writes from second 20 to second 40."""
    detector, outdated = LagDetector(), []
    for second in range(60):
        written = 20 if 20 < second < 40 else second
        detector.observe({OTHER.operator.id: StoreReport(OTHER.operator.id, 2, is_serving=True, time=written)}, second)
        if detector.check_lag(1, second):
            outdated.append(second)
    assert outdated == [*range(11, 28), *range(40, 60)]


def test_nothing_is_left_to_a_host_that_cannot_serve_or_is_not_ahead():
    assert not list_outdated_seconds(lambda _: 1, lambda _: 2, is_serving=False)
    assert not list_outdated_seconds(lambda _: 2, lambda _: 2)
    assert not list_outdated_seconds(lambda _: 3, lambda _: 2)


def test_constant_changes_stop_only_a_host_that_does_not_follow_them():
    assert not list_outdated_seconds(lambda second: second, lambda second: second + 3)
    assert list_outdated_seconds(lambda _: 0, lambda second: second) == list(range(11, 60))


def test_only_reports_that_an_authentication_service_of_the_domain_signed_count():
    state = replace(ModuleDomain().install_genesis().state, operators=(OTHER.operator, FRONT_END.operator))

    def sign(claimed, signer):
        return sign_report(StoreReport(claimed.operator.id, 7, is_serving=True, time=0), signer.key)

    assert select_authentic_reports([sign(OTHER, OTHER)], state)[OTHER.operator.id].generation == 7
    forged = [b"", b"junk", sign(OTHER, REMOVED), sign(REMOVED, REMOVED), sign(FRONT_END, FRONT_END)]
    assert not select_authentic_reports(forged, state)
