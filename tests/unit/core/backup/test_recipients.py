"""The one decision about who may open new backups."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.backup.notices import BackupChoices, Notice
from keystead.core.backup.recipients import Evidence, Request, Trial, decide_recipients
from keystead.core.journal import Checkpoint
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UsageError

END = Checkpoint(0, 1, b"")
keys = st.sampled_from("abcde")
key_sets = st.frozensets(keys)
notices = st.builds(
    Notice, st.just(2), st.builds(BackupChoices, st.just("target"), key_sets.map(tuple)), st.sampled_from([None, END])
)
requests = st.builds(
    Request, given=keys | st.just(""), removed=st.none() | key_sets.map(tuple), is_confirmed=st.booleans()
)
lies = st.builds(
    Evidence,
    has_key=st.booleans(),
    known=key_sets,
    used=key_sets,
    replaced=key_sets,
    on_all_hosts=st.none() | key_sets,
    trials=st.lists(st.builds(Trial, st.just("target"), st.booleans(), st.booleans(), st.booleans()), max_size=2),
    newer=st.none() | notices,
)


@given(key_sets.map(sorted), requests, lies)
def test_no_evidence_adds_a_recipient_or_keeps_a_removed_one(record, request, evidence):
    with suppress(OperatorError):
        recipients = set(decide_recipients(record, request, evidence).recipients)
        removed = record if request.removed is None else request.removed
        assert recipients
        assert recipients - {request.given} <= set(record).difference(removed)
        assert request.given in {*recipients, ""}


def test_only_a_key_whose_removal_is_recorded_can_be_removed_again():
    removal = Request(removed=["b"])
    assert decide_recipients(["a"], removal, Evidence(replaced=frozenset("b"))).recipients == ("a",)
    with pytest.raises(NotFoundError, match="no recovery key b"):
        decide_recipients(["a"], removal, Evidence())


def test_the_last_key_cannot_be_removed():
    with pytest.raises(ForbiddenError, match="at least one"):
        decide_recipients(["a"], Request(removed=["a"]), Evidence())


def test_a_reverted_host_trusts_only_the_key_that_it_is_given():
    ended = Evidence(newer=Notice(2, BackupChoices("target", ("b", "c")), END))
    assert decide_recipients(["a", "b"], Request(given="c"), ended).recipients == ("c",)
    with pytest.raises(ForbiddenError, match="was removed before"):
        decide_recipients(["a", "b"], Request(given="a", is_confirmed=True), ended)
    with pytest.raises(UsageError, match="no current recovery key"):
        decide_recipients(["a", "b"], Request(), ended)
