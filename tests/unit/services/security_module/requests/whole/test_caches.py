"""A module's caches are bounded, and cleared when the domain changes."""

import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.policy.key_policy import build_default_policy
from keystead.identifiers import KeyId
from keystead.primitives.cache import PROCESS_BUDGET
from keystead.services.security_module.requests import sessions
from tests.cache_memory import evict_everything, expect_full_charge
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain


def _create_tenants(front_end: FrontEnd, count: int) -> list[KeyId]:
    policies = [{"Policy": build_default_policy(ACCOUNT).ljust(4096 + number)} for number in range(count)]
    return [KeyId(front_end.call_successfully("CreateKey", policy)["KeyMetadata"]["KeyId"]) for policy in policies]


def _encrypt(front_end: FrontEnd, key: KeyId) -> None:
    answer = front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key])
    assert answer["KeyId"].endswith(key)


@pytest.mark.parametrize("limit_bytes", [1_000, 40_000])
def test_keys_beyond_the_budget_still_work(monkeypatch: pytest.MonkeyPatch, limit_bytes: int) -> None:
    evict_everything()
    monkeypatch.setattr(PROCESS_BUDGET, "limit_bytes", limit_bytes)
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    for key in _create_tenants(front_end, 10) * 2:
        _encrypt(front_end, key)
        assert PROCESS_BUDGET.used_bytes <= limit_bytes


def test_everything_that_a_module_caches_for_a_key_is_charged() -> None:
    front_end = FrontEnd(ModuleDomain(1).install_domain_key())
    keys = [front_end.create() for _ in range(20)]
    with expect_full_charge():
        for key in keys:
            _encrypt(front_end, key)


def test_the_number_of_cached_sessions_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sessions beyond it still attach. Expired ones are not cached."""
    monkeypatch.setattr(sessions, "MAX_CACHED_SESSIONS", 2)
    domain = ModuleDomain(1).install_domain_key()
    granted = [domain.negotiate_session("front-end") for _ in range(4)]
    known = domain.hosts[0].module.sessions
    for session in granted * 2:
        assert known.open(session.operator_key_token, domain.clock.now()).owner.operator == session.operator
    remembered = vars(known)["_opened"]
    assert len(remembered) == 2
    domain.hosts[0].start()
    fresh = domain.hosts[0].module.sessions
    fresh.open(granted[0].operator_key_token, granted[0].expires)
    assert not vars(fresh)["_opened"]


def test_expired_sessions_are_evicted() -> None:
    """When the next session is opened."""
    domain = ModuleDomain(1).install_domain_key()
    known = domain.hosts[0].module.sessions
    over = [domain.negotiate_session("front-end") for _ in range(3)]
    for session in over:
        known.open(session.operator_key_token, domain.clock.now())
    domain.clock.time = over[-1].expires
    known.open(domain.negotiate_session("front-end").operator_key_token, domain.clock.now())
    assert len(vars(known)["_opened"]) == 1


def test_caches_are_cleared_when_the_domain_changes() -> None:
    """Records, tokens and sessions are decrypted again."""
    domain = ModuleDomain(1).install_domain_key()
    front_end = FrontEnd(domain)
    key = front_end.create()
    request = {"KeyId": key, "Plaintext": "AAAA"}
    front_end.call_successfully("Encrypt", request, front_end.records[key])
    domain.install(domain.propose(AddDomainKey()))
    module = domain.hosts[0].module
    assert not vars(module.vault)["_tokens"]
    assert not vars(vars(module.executor)["_cache"])["_opened"]
    assert not vars(module.sessions)["_opened"]
    assert front_end.call_successfully("Encrypt", request, front_end.records[key])["KeyId"].endswith(key)
