"""Every host's coordinator may rotate domain keys, if operators let one do so."""

from keystead.admin.domain.rotation_rights import find_delegated_kinds, plan_changes
from keystead.core.domain.change_request import DomainChange, ReplaceQuorumRules
from keystead.core.domain.hosts import build_host_history
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind, iter_operators
from tests.simulators.parties import make_quorum_rule
from tests.simulators.three_hosts import ADA, Domain


def plan(domain: Domain) -> list[DomainChange]:
    kinds = find_delegated_kinds(domain.genesis, zip(domain.changes, domain.states, strict=True))
    return plan_changes(domain.state, build_host_history(domain.genesis, domain.changes), kinds)


def share_rights(domain: Domain) -> None:
    """Plan anew after each change, as a command does that is interrupted every time."""
    for _ in plan(domain):
        domain.change(plan(domain)[0])
    assert plan(domain) == []


def list_signers(domain: Domain, kind: RequestKind) -> set[str]:
    return {domain.state.find_operator(signer).name for signer in iter_operators(domain.state.rules.get_rule(kind))}


def test_joined_coordinators_gain_only_the_rights_of_the_first() -> None:
    domain = Domain()
    share_rights(domain)
    expected = {"ada", "coordinator", "host-b-coordinator", "host-c-coordinator"}
    assert list_signers(domain, RequestKind.ADD_DOMAIN_KEY) == expected
    assert list_signers(domain, RequestKind.RETIRE_DOMAIN_KEY) == list_signers(domain, RequestKind.ADD_HOST) == {"ada"}


def test_the_rights_outlive_the_only_host_that_had_them() -> None:
    domain = Domain(is_named=False)
    domain.remove("host-a", lost=True)
    share_rights(domain)
    assert list_signers(domain, RequestKind.ADD_DOMAIN_KEY) == {"ada", "host-b-coordinator", "host-c-coordinator"}


def test_rights_that_operators_withdrew_do_not_come_back() -> None:
    domain, only_ada = Domain(), make_quorum_rule(1, ADA)
    domain.change(
        ReplaceQuorumRules(QuorumRules(only_ada, (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, only_ada),)))
    )
    assert plan(domain) == []
