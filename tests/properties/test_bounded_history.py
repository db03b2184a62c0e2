"""On random histories, a bounded history gives the same states and erasure verdicts as the complete chain."""

from copy import copy
from functools import partial
from random import Random  # noqa: TID251 - seeded

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.domain.holders import get_version_that_added_member
from keystead.core.domain.state import Lineage, MemberRole, SealingKeyStatus
from keystead.core.keys import receipt as receipts
from keystead.core.keys.shredding import find_recipients_of_domain_keys
from keystead.persistence.domain.domain_directory import DomainDirectory
from tests.effort import choose_repetitions, use_random_seed
from tests.simulators.bounded_domain import SWITCH, BoundedDomain, copy_host
from tests.simulators.quick_signatures import use_quick_signatures
from tests.simulators.shredded_key import request_receipt_signature


def list_remaining_holders(state, keys):
    return tuple(holder for holder in find_recipients_of_domain_keys(state, keys) if holder.may_still_exist)


class History:
    def __init__(self, seed):
        self.random = Random(seed)
        self.domain = BoundedDomain(2, seed, switches=False).shred_new_key()
        self.offline = []
        """Recovery members and removed modules."""
        self.receipts = []

    def back_up(self):
        other = copy(self)
        other.domain = self.domain.fork()
        other.offline = [copy_host(host, other.domain) for host in self.offline]
        other.receipts = [*self.receipts]
        return other

    def list_actions(self):
        domain, state = self.domain, self.domain.state
        yield from [domain.rotate] * 3
        yield domain.retire
        yield lambda: domain.shred_new_key(age=self.random.randrange(3))
        yield lambda: domain.renew(self.random.choice(domain.hosts))
        if not state.parameters.has_bounded_history:
            yield from [lambda: domain.change(SWITCH)] * 5
        if state.retired_key_ids:
            yield self.drop
        if len(state.members) < 5:
            yield domain.add
            yield lambda: self.offline.append(domain.add(MemberRole.RECOVERY))
        if len(domain.hosts) > 1:
            yield lambda: self.offline.append(domain.remove(self.random.choice(domain.hosts)))
        for host in self.offline:
            module = host.module.identity.id
            if state.find_member(module):
                yield partial(self.random.choice([domain.renew, domain.renew, domain.remove]), host)
            if any(one.module == module and one.fate is SealingKeyStatus.OUTSTANDING for one in state.holders):
                yield partial(domain.record_destruction, host)

    def drop(self):
        parked = [self.domain.hosts.pop()] if len(self.domain.hosts) > 2 else []
        self.offline += parked
        key = self.random.choice(sorted(self.domain.state.retired_key_ids))
        self.domain.drop(key, tuple(host.module.identity.id for host in parked))

    def advance(self, steps):
        for _ in range(steps):
            self.random.choice(list(self.list_actions()))()
            self.compare_states()
            self.compare_receipts()
        return self

    def compare_states(self):
        domain = self.domain
        state = DomainDirectory(domain.disk, domain.state.domain_id, self.random.choice(domain.tokens)).state
        complete = domain.complete_state
        settings = replace(state.parameters, has_bounded_history=False)
        assert replace(state, holders=complete.holders, lineage=Lineage(), parameters=settings) == complete
        for key in state.all_domain_keys:
            assert list_remaining_holders(state, [key]) == list_remaining_holders(complete, [key])
        for member in state.members:
            assert len({get_version_that_added_member(one.holders, member.id) for one in (state, complete)}) == 1

    def compare_receipts(self):
        domain = self.domain
        index = self.random.randrange(len(domain.records))
        if not isinstance(request_receipt_signature(domain, domain.records[index]), errors.NotShredded):
            self.receipts.append((domain.make_receipt(index), domain.complete_state))
        states = domain.read_states()
        for receipt, complete in self.receipts:
            body = receipts.verify_receipt(receipt, states)
            keys = receipts.list_destroyed_domain_keys(body, complete)
            assert body.sealing_keys_that_may_still_exist == list_remaining_holders(complete, keys)


@pytest.mark.parametrize("repetition", range(choose_repetitions(2, 60)))
def test_a_random_history_with_a_restore_agrees_with_the_complete_chain(repetition):
    with use_random_seed() as seed, use_quick_signatures():
        original = History(seed).advance(15)
        restored = original.back_up()
        original.advance(5).domain.shred_new_key().rotate()
        domain = restored.advance(10).domain
        while domain.state.version <= original.domain.state.version + 6:
            domain.rotate()

        for host in restored.offline:
            installed = domain.catch_up(host).installed_domain
            assert installed.hash == domain.hash
            assert bool(installed.keys) == bool(domain.state.find_member(host.module.identity.id))
        with pytest.raises(errors.ReceiptRefused):
            receipts.verify_receipt(original.domain.make_receipt(), domain.read_states())
        with pytest.raises((errors.WrongPredecessor, errors.StateMismatch)):
            DomainDirectory(domain.disk, domain.state.domain_id, original.domain.tokens[-1])
