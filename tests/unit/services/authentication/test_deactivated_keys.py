"""Attempts with a deactivated access key are recorded if they are correctly signed, and within limits."""

import asyncio

import pytest
from botocore.exceptions import ClientError

from keystead.services.authentication.deactivated_keys import DeactivatedKeyRecorder
from tests.simulators.identity_clients import IdentityClients
from tests.simulators.identity_trail import read_audit_trail
from tests.simulators.simulated_host import SeededRandomness, SettableClock


class Service(IdentityClients):
    """An authentication service that records attempts."""

    def __init__(self):
        super().__init__()
        self.clock = SettableClock()
        self.recorder = DeactivatedKeyRecorder(self.trail, self.clock, SeededRandomness(1, "ids"), self.reported.append)
        self.verifier.on_deactivated_key = self.recorder.add
        self.iam = self.make_client("iam")

    def create_deactivated_key(self, user="eve"):
        self.iam.create_user(UserName=user)
        key = self.iam.create_access_key(UserName=user)["AccessKey"]
        self.iam.update_access_key(UserName=user, AccessKeyId=key["AccessKeyId"], Status="Inactive")
        return key["AccessKeyId"], key["SecretAccessKey"]

    def attempt(self, key, times=1):
        """Send requests that are refused, and return all recorded attempts."""
        client = self.make_client("sts", key)
        for _ in range(times):
            with pytest.raises(ClientError, match="InvalidClientTokenId"):
                client.get_caller_identity()
        asyncio.run(self.recorder.flush())
        return [entry.standing for entry in read_audit_trail(self.log)[1] if entry.use.code == "AccessKeyDeactivated"]


def test_only_a_correctly_signed_attempt_is_recorded():
    service = Service()
    key = service.create_deactivated_key()
    assert service.attempt((key[0], "wrong secret"), 11) == []
    (claims,) = service.attempt(key)
    assert (claims.action, claims.access_keys) == ("sts:GetCallerIdentity", [key[0]])
    assert claims.context["aws:sourceip"] == "192.0.2.7"


def test_one_access_key_is_limited_and_does_not_hide_another():
    service = Service()
    noisy, quiet = map(service.create_deactivated_key, ("noisy", "quiet"))
    assert len(service.attempt(noisy, 61)) == 10
    assert len(service.attempt(quiet)) == 11
    service.clock.time += 61_000
    assert len(service.attempt(noisy, 2)) == 12


def test_an_account_is_limited():
    service = Service()
    counts = [len(service.attempt(service.create_deactivated_key(f"user{number}"), 10)) for number in range(7)]
    assert counts[-2:] == [60, 60]


def test_attempts_leave_the_reserved_space_to_revocations():
    service = Service()
    key = service.create_deactivated_key()
    service.log.disk = int(service.log.get_disk_usage().size * 1.09)
    assert service.attempt(key) == []
    assert "reserved" in service.reported[0]
    service.iam.delete_access_key(UserName="eve", AccessKeyId=key[0])
