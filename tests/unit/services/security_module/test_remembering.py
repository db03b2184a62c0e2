"""A module's caches are bounded, and cleared when the domain changes."""

import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.policy.key_policy import build_default_policy
from keystead.identifiers import KeyId
from keystead.services.security_module.requests import records as opened
from keystead.services.security_module.requests import sessions
from keystead.services.security_module.vault import vault
from tests.simulators.modules import ACCOUNT, FrontEnd, ModuleDomain


def test_the_number_of_cached_records_and_tokens_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keys beyond it still work."""
    monkeypatch.setattr(opened, "MAX_CACHED_RECORDS", 2)
    monkeypatch.setattr(vault, "MAX_CACHED_KEY_TOKENS", 2)
    domain = ModuleDomain(1).install_domain_key()
    front_end = FrontEnd(domain)
    keys = [front_end.create() for _ in range(4)]
    for _ in range(2):
        for key in keys:
            answer = front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key])
            assert answer["KeyId"].endswith(key)
    module = domain.hosts[0].module
    assert len(vars(module.vault)["_tokens"]) == 2
    assert len(vars(vars(module.executor)["_cache"])["_opened"]) == 2


def test_the_size_of_cached_records_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Evicted records are decrypted again."""
    monkeypatch.setattr(opened, "MAX_CACHED_BYTES", 3 * 4096)
    domain = ModuleDomain(1).install_domain_key()
    front_end = FrontEnd(domain)
    policy = {"Policy": build_default_policy(ACCOUNT).ljust(4096)}
    keys = [KeyId(front_end.call_successfully("CreateKey", policy)["KeyMetadata"]["KeyId"]) for _ in range(4)]
    records = vars(domain.hosts[0].module.executor)["_cache"]
    for _ in range(2):
        for key in keys:
            answer = front_end.call_successfully("Encrypt", {"KeyId": key, "Plaintext": "AAAA"}, front_end.records[key])
            assert answer["KeyId"].endswith(key)
            assert len(vars(records)["_opened"]) <= 2
            assert records.cached_bytes <= 3 * 4096
    records.clear()
    assert records.cached_bytes == 0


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
