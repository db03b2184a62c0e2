"""A reader skips old tokens only up to a checkpoint that the default quorum approved, even if all modules lie."""

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.domain import change_request as changes
from keystead.core.domain.checkpoints import verify_later_token
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainSettings, Permission
from tests.simulators.bounded_domain import HARMLESS_CHANGE, SWITCH, BoundedDomain


def skip(reader, base, token, *_):
    return verify_later_token(reader.state, reader.hash, token, base)[1]


def test_a_reader_can_skip_the_tokens_of_rotations():
    reader = BoundedDomain(1)
    ahead = reader.fork().rotate(2)
    assert skip(reader, *ahead.tokens[-2:]).state == ahead.state


def test_no_token_is_skipped_until_the_history_is_bounded():
    reader = BoundedDomain(1, switches=False)
    with pytest.raises(errors.WrongVersion):
        skip(reader, *reader.fork().rotate().tokens[-2:])


def test_a_reader_never_skips_to_an_earlier_version():
    domain = BoundedDomain(1)
    with pytest.raises(errors.WrongVersion):
        skip(domain, *domain.forge_checkpoint(HARMLESS_CHANGE, version=domain.state.version))


def test_a_reader_cannot_skip_to_a_token_that_only_a_coordinator_approved():
    reader = BoundedDomain(1)
    ahead = reader.fork()
    ahead.retire()
    with pytest.raises(errors.QuorumNotMet):
        skip(reader, *ahead.tokens[-2:])


def test_a_forged_checkpoint_cannot_name_its_own_quorum():
    domain = BoundedDomain(1)
    operators = tuple(replace(operator, permissions=(Permission.GOVERN,)) for operator in domain.state.operators)
    rules = QuorumRules(OperatorThreshold(1, (domain.operators["carrier"].id,)))
    with pytest.raises(errors.StateMismatch, match="is missing after version 2"):
        skip(domain, *domain.forge_checkpoint(HARMLESS_CHANGE, "carrier", operators=operators, rules=rules))


def test_a_forged_checkpoint_is_refused_without_the_signatures_of_the_quorum():
    domain = BoundedDomain(1)
    with pytest.raises(errors.NotPermitted):
        skip(domain, *domain.forge_checkpoint(HARMLESS_CHANGE, "carrier"))


def test_a_genuine_token_does_not_validate_a_forged_predecessor():
    reader = BoundedDomain(1)
    ahead = reader.fork().rotate()
    base, *_ = reader.forge_checkpoint(HARMLESS_CHANGE, version=ahead.state.version - 1)
    with pytest.raises(errors.WrongPredecessor):
        skip(reader, base, ahead.tokens[-1])


def test_skipped_tokens_cannot_hide_a_change_that_was_later_undone():
    reader = BoundedDomain(1)
    ahead = reader.fork()
    ahead.change(HARMLESS_CHANGE)
    ahead.change(SWITCH)
    with pytest.raises(errors.StateMismatch):
        skip(reader, *ahead.rotate().tokens[-2:])


@pytest.mark.parametrize("difference", ["added key", "secret of the same key", "drop"])
def test_a_reader_does_not_skip_to_another_branch(difference):
    reader = BoundedDomain(1)
    old = reader.retire()
    other = reader.fork()
    approved = reader.make_approved_request(changes.AddDomainKey())
    for domain in (reader, other):
        if difference == "drop":
            domain.drop(old)
        elif difference == "added key":
            domain.change(changes.AddDomainKey())
        else:
            domain.install(domain.hosts[0].module.membership.build_next_token(approved, domain.clock.now()))
    other.retire()
    other.change(HARMLESS_CHANGE)
    with pytest.raises(errors.WrongPredecessor, match="another branch"):
        skip(reader, *other.tokens[-2:])


def test_a_bounded_history_cannot_be_made_unbounded_again():
    domain = BoundedDomain(1)
    approved = domain.make_approved_request(changes.ReplaceDomainSettings(DomainSettings()))
    with pytest.raises(errors.StateMismatch, match="cannot be undone"):
        domain.hosts[0].module.membership.build_next_token(approved, domain.clock.now())
