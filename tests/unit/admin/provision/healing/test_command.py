"""The operator's computer signs only fresh renewals, whatever a host answers."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from keystead.admin.domain.approval import Approval
from keystead.admin.provision.healing import command, renewals
from keystead.core.domain import change_request
from keystead.core.domain.change_request import AddDomainKey, AddOperator
from keystead.core.domain.state import Permission
from keystead.core.protocols.coordination import SignedRotationCommand
from keystead.core.protocols.module_session import messages
from keystead.errors import ForbiddenError, UnreachableError
from tests.simulators.modules import ModuleDomain


class Host:
    """Answers with real modules, and without backups."""

    def __init__(self, folder):
        self.domain = ModuleDomain().install_domain_key()
        self.members = [member.id for member in self.domain.state.members]
        self.key = folder / "officer"
        self.key.write_bytes(self.domain.keys["officer"].dump())

    def fetch_domain(self):
        return SimpleNamespace(state=self.domain.state, hash=self.domain.hash, files=MagicMock())

    def install(self, approved):
        encoded = change_request.APPROVED_REQUEST_CODEC.encode(approved)
        self.domain.install(self.domain.hosts[0].call(messages.Propose(encoded)).token)

    def advance(self, call):
        if call.approved:
            self.install(call.approved)
        remaining, offers = call.remaining if call.approved else self.members, None
        if remaining:
            number = [member.id for member in self.domain.state.members].index(remaining[0])
            offers = tuple(self.domain.collect_offers(dropping)[number] for dropping in (call.challenge, b""))
        return renewals.Progress(remaining, offers, self.domain.tokens[-1])

    def heal(self, signer="officer"):
        orders = [SignedRotationCommand(b"", self.domain.operators[signer].id, b"")]
        plan = command._plan_healing(self, self.fetch_domain(), orders)  # noqa: SLF001
        if plan.progress.obstacle:
            return plan, None
        return plan, command._heal(self, Approval(keys=(self.key,)), plan)  # noqa: SLF001


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    monkeypatch.setattr(command, "HostClock", lambda: host.domain.clock)
    return host


def test_a_quorum_renews_every_member_and_the_coordinator_none(host):
    carrier = host.domain.operators["carrier"]
    host.domain.change(AddOperator(replace(carrier, permissions=(Permission.GOVERN, Permission.CARRY))))
    before = {member.sealing for member in host.domain.state.members}
    assert host.heal("carrier")[1] is None
    assert {member.sealing for member in host.domain.state.members} == before
    assert host.heal()[1].healed
    assert before.isdisjoint(member.sealing for member in host.domain.state.members)


def test_a_member_that_the_host_leaves_out_is_an_obstacle(host):
    left_out = host.domain.state.members_by_id[host.members.pop()].name
    plan, outcome = host.heal()
    assert left_out in plan.obstacle[0]
    assert (bool(outcome.renewed), outcome.healed) == (True, False)


def test_the_question_comes_before_the_host_prepares_anything(host, monkeypatch, tmp_path):
    host.members.pop()
    host.advance = MagicMock(wraps=host.advance)
    monkeypatch.setattr(command, "_open_host", lambda *_: nullcontext(host))
    status = SimpleNamespace(number=0, domain=host.domain.state.domain)
    monkeypatch.setattr(command.rotation, "exchange_with_coordinator", lambda *_: status)
    with pytest.raises(ForbiddenError, match="Rotate anyway"):
        command.begin_rotation(tmp_path, Approval(keys=(host.key,)), yes=False)
    assert [call.args[0].may_prepare for call in host.advance.call_args_list] == [False]


def test_a_host_gets_one_signature_for_each_member(host):
    host.members *= 2
    with pytest.raises(ForbiddenError, match="chosen other modules"):
        host.heal()


def test_another_change_does_not_pass_for_a_renewal(host):
    host.members.pop()
    host.install = lambda _: host.domain.change(AddDomainKey())
    with pytest.raises(ForbiddenError, match="another change was installed"):
        host.heal()


def test_an_earlier_token_does_not_pass_for_a_renewal(host):
    advance = host.advance
    host.advance = lambda call: replace(advance(call), token=host.domain.tokens[0])
    with pytest.raises(ForbiddenError, match="does not follow version"):
        host.heal()


def test_a_failure_after_a_renewal_begins_no_rotation(host):
    def fail(_approved):
        raise UnreachableError("no full backup was stored", "correct that")

    host.install = fail
    with pytest.raises(UnreachableError, match="no rotation was begun") as failure:
        host.heal()
    assert "then repeat keystead rotation begin" in failure.value.next_step
