"""One member rotates keys that are due, by the metadata record and its own clock."""

import base64
import json

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.keys.metadata import KeyMetadata, decode_metadata
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import RotateDue, ScheduledRotationResponse
from keystead.identifiers import KeyId
from tests.simulators.modules import FrontEnd, ModuleDomain

DAY_MS = 86_400_000
PLAINTEXT = base64.b64encode(b"attack at dawn").decode()


class KeyRotationScenario:
    """A domain with a key that rotates every 90 days."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(2).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.key: KeyId = self.front_end.create()
        body = json.dumps({"KeyId": self.key, "RotationPeriodInDays": 90}).encode()
        assert self.front_end.submit_one("EnableKeyRotation", body, self.record).code == ""

    def attach(self) -> None:
        """Negotiate a new session after the clock advanced."""
        records, self.front_end = self.front_end.records, FrontEnd(self.domain)
        self.front_end.records = records

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_end.records[self.key]

    def decrypt_metadata(self) -> KeyMetadata:
        """The decrypted metadata record."""
        return decode_metadata(self.domain.hosts[0].module.vault.decrypt_metadata(self.record.head))

    def rotate(self, *heads: bytes, host: int = 1) -> tuple[KeyTransaction | None, ...]:
        """Return a module's answer."""
        answer = self.domain.hosts[host].call(RotateDue(heads or (self.record.head,)))
        assert isinstance(answer, ScheduledRotationResponse)
        return answer.changes


def test_only_due_keys_are_rotated() -> None:
    """Results are in the order of the keys. Malformed records are skipped."""
    it = KeyRotationScenario()
    other = it.front_end.create()
    heads = (b"no head", it.front_end.records[other].head, it.record.head)
    assert it.rotate(*heads) == (None, None, None)
    it.domain.clock.time += 90 * DAY_MS
    nothing, neither, change = it.rotate(*heads)
    assert (nothing, neither) == (None, None)
    assert isinstance(change, KeyTransaction)
    assert change.aliases == ()
    due = it.decrypt_metadata().rotation_due
    it.front_end.apply(change)
    assert it.rotate() == (None,)
    (event,) = it.domain.hosts[1].event_log.find_events("key rotated")
    assert (event["key"], event["due"]) == (it.key, due)


def test_a_member_whose_clock_is_behind_rotates_nothing() -> None:
    """The coordinator asks again later."""
    it = KeyRotationScenario()
    it.domain.clock.time += 90 * DAY_MS - 1
    assert it.rotate() == (None,)


def test_versions_survive_restarts_and_the_rotation_of_domain_keys() -> None:
    """Ciphertexts of every version decrypt."""
    it = KeyRotationScenario()
    blobs = [
        it.front_end.call_successfully("Encrypt", {"KeyId": it.key, "Plaintext": PLAINTEXT}, it.record)[
            "CiphertextBlob"
        ]
    ]
    for change in (False, True):
        it.domain.clock.time += 90 * DAY_MS
        if change:
            it.domain.change(AddDomainKey())
        (made,) = it.rotate()
        assert isinstance(made, KeyTransaction)
        assert {token.domain_key for token in made.keys[0].tokens} == {it.domain.state.newest_key_id}
        assert made.keys[0].head_domain_key == it.domain.state.newest_key_id
        it.front_end.apply(made)
        for host in it.domain.hosts:
            host.start()
        it.attach()
        blobs.append(
            it.front_end.call_successfully("Encrypt", {"KeyId": it.key, "Plaintext": PLAINTEXT}, it.record)[
                "CiphertextBlob"
            ]
        )
    for blob in blobs:
        assert it.front_end.call_successfully("Decrypt", {"CiphertextBlob": blob}, it.record)["Plaintext"] == PLAINTEXT
    assert [version.kind for version in it.decrypt_metadata().versions] == ["CREATED", "AUTOMATIC", "AUTOMATIC"]
