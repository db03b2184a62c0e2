"""Replays the model's counterexamples, which need a missing rule, on real modules, which have the rule."""

from typing import Final

import pytest

from keystead.core.domain.change_request import AddDomainKey, AddMember, DomainChange, RecoverDomain, RemoveMember
from tests.model.no_fork import Case
from tests.model.no_fork_cases import CASE_BY_NECESSARY_RULE, CASES, LARGE_CASES, find_counterexample
from tests.simulators.hostile_coordinator import AdversarialDomain, TokenHistory
from tests.simulators.modules import ModuleHost

RULES_AGAINST_BLOCKING: Final = {"late_ones_may_follow", "seen_elsewhere_is_followed", "any_who_has_it_is_believed"}
"""Without these a domain stands still; the others keep it from forking."""
RULES_AGAINST_KEY_LEAKS: Final = {"keys_after_installation", "keys_for_who_has_it"}
"""Without these a module that was approved and never let in has domain keys."""
RULES_AGAINST_FORKS: Final = (
    CASE_BY_NECESSARY_RULE.keys()
    - RULES_AGAINST_BLOCKING
    - RULES_AGAINST_KEY_LEAKS
    - {"lost_are_destroyed", "quorum_for_promises"}
)
"""That the lost are destroyed is no rule but the quorum's word, and no module makes a token that no quorum signed."""


class Replay:
    """Replays a counterexample on real modules."""

    def __init__(self, case: Case) -> None:
        self.life = AdversarialDomain(len(case.members))
        if "D" in case.modules:
            self.life.join("newcomer")
        self.hosts = dict(zip(case.modules, self.life.domain.hosts, strict=True))
        self.tokens = {token.name: self._propose_token(token.name, token.members) for token in case.tokens}
        self.requests: dict[tuple[str, str], bytes] = {}

    def run(self, story: tuple[str, ...]) -> list[str]:
        """Return the actions that the modules refused."""
        return [line for line in story if not self._try_action(*line.split())]

    def _try_action(self, action: str, name: str, *rest: str) -> bool:
        host = self.hosts[name]
        if action == "destroy":
            self.life.destroyed = host
            return True
        known = self.tokens[rest[0]]
        if action == "promise":
            return any(
                self.life.promise(host, known, abandonment_proof)
                for abandonment_proof in (None, *self.life.list_abandonment_proofs(host))
            )
        if action == "install":
            return self.life.install(host, known)
        return self.life.release(
            host, known, self._get_abandonment_request(rest[0], rest[1].removeprefix("lost=").strip("-"))
        )

    def _get_abandonment_request(self, token: str, lost: str) -> bytes:
        if (token, lost) not in self.requests:
            named = tuple(sorted(self.hosts[one].module.identity.id for one in lost))
            self.requests[token, lost] = self.life.abandon(self.tokens[token], named)
        return self.requests[token, lost]

    def _propose_token(self, token: str, members: str) -> TokenHistory:
        known = self.life.propose(self.life.domain.hosts[0], self._make_change(token, members))
        assert known is not None
        return known

    def _make_change(self, token: str, members: str) -> DomainChange:
        if token.startswith("only-"):
            staying = sorted((self.hosts[one].member for one in members), key=lambda one: one.id)
            return RecoverDomain(tuple(staying))
        if token.startswith("without-"):
            return RemoveMember(self._get_named_host(token).module.identity.id)
        return AddMember(self._get_named_host(token).member) if token.startswith("with-") else AddDomainKey()

    def _get_named_host(self, token: str) -> ModuleHost:
        return self.hosts[token[-1]]


def replay_counterexample(rule: str) -> tuple[Replay, list[str]]:
    """Return the replay of what goes wrong without a rule, and the refused actions."""
    telling = Replay((CASES | LARGE_CASES)[CASE_BY_NECESSARY_RULE[rule]])
    return telling, telling.run(find_counterexample(rule))


@pytest.mark.parametrize("rule", sorted(RULES_AGAINST_FORKS))
def test_modules_refuse_what_would_fork_the_domain(rule: str) -> None:
    """At least one action is refused, the domain does not fork, and a change can still be installed."""
    telling, refused = replay_counterexample(rule)
    assert refused
    telling.life.check()
    telling.life.drive_to_agreement()


@pytest.mark.parametrize("rule", sorted(RULES_AGAINST_KEY_LEAKS))
def test_modules_send_no_keys_of_a_token_that_may_be_abandoned(rule: str) -> None:
    """The new member cannot open anything of the token that names it."""
    telling, refused = replay_counterexample(rule)
    assert not refused
    known, newcomer = telling.tokens["with-D"], telling.hosts["D"]
    for host in telling.hosts.values():
        telling.life.export_random_key(host, known)
    assert not telling.life.can_open_domain_keys(newcomer, known)


@pytest.mark.parametrize("rule", sorted(RULES_AGAINST_BLOCKING))
def test_a_domain_is_not_blocked_where_the_model_without_the_rule_is(rule: str) -> None:
    """Every action succeeds, and a change can be installed afterwards."""
    telling, refused = replay_counterexample(rule)
    assert not refused
    telling.life.drive_to_agreement()
