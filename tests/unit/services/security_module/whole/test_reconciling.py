"""What a real module tells the key store service of keys that are tied to those of key stores."""

from typing import Final

from msgspec.structs import replace

from keystead.core.keys.metadata import BackingKey, decode_metadata, encode_metadata
from keystead.core.protocols.aws_json.shapes import OriginType
from keystead.core.protocols.key_store_requests import (
    KMS_KEY_STATUSES_CODEC,
    BackingKeyMapping,
    KmsKeyStatus,
    verify_request,
)
from keystead.core.protocols.module_session.messages import KmsKeyStatusesResponse, ReportBoundKeys
from keystead.core.protocols.signed import get_active_member_keys
from tests.simulators.modules import FrontEnd, ModuleDomain

BACKING_KEY: Final = BackingKey(store="cks-1", key="payments", cluster="")


class KeyStoreDomain:
    """A domain whose keys are in a key store, as their heads say."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.vault = self.domain.hosts[0].module.vault

    def make_bound_key(
        self, place: BackingKey | None = BACKING_KEY, *, shredded: int = 0
    ) -> tuple[BackingKeyMapping, bytes]:
        """Return what the key store service knows of a new key, and the sealed head, which may say something else."""
        metadata = decode_metadata(self.vault.decrypt_metadata(self.front_end.records[self.front_end.create()].head))
        origin: OriginType = "AWS_KMS" if place is None else "EXTERNAL_KEY_STORE"
        changed = encode_metadata(replace(metadata, store=place, origin=origin, shredded=shredded))
        return BackingKeyMapping(metadata.arn, BACKING_KEY.store, BACKING_KEY.key), self.vault.encrypt_metadata(
            changed
        ).head

    def request_key_states(self, *keys: tuple[BackingKeyMapping, bytes]) -> tuple[KmsKeyStatus, ...]:
        """Return what the module tells, in an order that the key store service takes."""
        answer = self.domain.hosts[0].call(ReportBoundKeys(keys))
        assert isinstance(answer, KmsKeyStatusesResponse)
        request = verify_request(answer.request, get_active_member_keys(self.domain.state), self.domain.clock.now())
        assert request.task == "reconcile"
        return KMS_KEY_STATUSES_CODEC.decode(request.content)


def test_a_module_reports_key_states_from_the_metadata_records() -> None:
    """Whether a key lives or has ended for good; that there is none, because it was shown none."""
    tied = KeyStoreDomain()
    living, ended, missing = tied.make_bound_key(), tied.make_bound_key(shredded=1), (tied.make_bound_key()[0], b"")
    assert tied.request_key_states(living, ended, missing) == (
        KmsKeyStatus(living[0], "living"),
        KmsKeyStatus(ended[0], "ended"),
        KmsKeyStatus(missing[0], "missing"),
    )


def test_a_module_omits_keys_with_unreadable_or_mismatched_metadata() -> None:
    """A head that does not open, that of another key, and those of keys that are tied elsewhere, or to nothing."""
    tied = KeyStoreDomain()
    (one, metadata), (_, other) = tied.make_bound_key(shredded=1), tied.make_bound_key(shredded=1)
    elsewhere = tied.make_bound_key(replace(BACKING_KEY, key="other"), shredded=1)
    assert (
        tied.request_key_states((one, metadata[:-1]), (one, other), elsewhere, tied.make_bound_key(None, shredded=1))
        == ()
    )
