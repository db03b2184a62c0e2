"""What a module remembers for services that may not write the key repository."""

import json
from typing import Any

import pytest

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session import messages
from keystead.identifiers import KeyId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import verify_ed25519
from keystead.services.security_module.requests import forwarded
from tests.simulators.modules import FrontEnd, ModuleDomain

HOUR_MS = 3_600_000


class ForwardingScenario:
    """A module with a key, and a service that uses it for a customer."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.key = self.front_end.create()
        self.wait()

    def wait(self) -> None:
        """Let an hour pass, after which a use is recorded again and a new session is needed."""
        self.domain.clock.time += HOUR_MS
        records, self.front_end = self.front_end.records, FrontEnd(self.domain)
        self.front_end.records = records

    def encrypt(self, key: KeyId | None = None, **claims: Any) -> None:
        """Use a key, by default the first one, whose record stays as it is."""
        stored = dict(self.front_end.records)
        body = json.dumps({"KeyId": key or self.key, "Plaintext": "QQ=="}).encode()
        (outcome,) = self.front_end.submit(
            self.front_end.make_work_item("Encrypt", body, stored[key or self.key], **claims)
        )
        assert not outcome.code
        self.front_end.records = stored

    def read(self, after: int = 0) -> tuple[tuple[KeyTransaction, ...], int]:
        """Return what anybody is answered who asks."""
        answer = self.domain.hosts[0].call(messages.ReadForwardedChanges(after))
        assert isinstance(answer, messages.QueuedKeyChangesResponse)
        if answer.changes:
            host = self.domain.hosts[0]
            signed = messages.encode_key_changes_for_signing(host.module.incarnation, after, answer)
            verify_ed25519(host.member.ed25519, DomainSeparationLabel.FORWARDED_CHANGES, signed, answer.signature)
        return answer.changes, answer.last


@pytest.fixture
def forwarding_scenario() -> ForwardingScenario:
    """A new domain."""
    return ForwardingScenario()


def test_key_usage_by_a_service_is_buffered_until_a_newer_one_replaces_it(
    forwarding_scenario: ForwardingScenario,
) -> None:
    """Once for each key, whoever reads them and how often; uses by front ends are written by these."""
    forwarding_scenario.encrypt()
    assert forwarding_scenario.read() == ((), 0)
    for _ in range(3):
        forwarding_scenario.encrypt(chain=(bytes(32),))
    (change,), last = forwarding_scenario.read()
    assert [key.key_id for key in change.keys] == [forwarding_scenario.key]
    assert forwarding_scenario.read() == ((change,), last)
    assert forwarding_scenario.read(last) == ((), last)
    forwarding_scenario.front_end.apply(change)
    forwarding_scenario.wait()
    forwarding_scenario.encrypt(chain=(bytes(32),))
    (newer,), _ = forwarding_scenario.read(last)
    assert newer.keys[0].replaces != change.keys[0].replaces


def test_one_customer_cannot_fill_the_memory(
    forwarding_scenario: ForwardingScenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The oldest changes are dropped."""
    monkeypatch.setattr(forwarded, "MAX_QUEUED_KEY_UPDATES", 2)
    keys = [forwarding_scenario.front_end.create() for _ in range(3)]
    forwarding_scenario.wait()
    for key in keys:
        forwarding_scenario.encrypt(key, chain=(bytes(32),))
    assert [change.keys[0].key_id for change in forwarding_scenario.read()[0]] == keys[1:]
