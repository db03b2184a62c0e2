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
from keystead.core.protocols.module_session.messages import KeyStoreKeyStatesResponse, ReportBoundKeys
from keystead.core.protocols.signed import get_active_member_keys
from tests.simulators.modules import FrontEnd, ModuleDomain

PLACE: Final = BackingKey(store="cks-1", key="payments", cluster="")


class Tied:
    """A domain whose keys are in a key store, as their heads say."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).with_key()
        self.front_end = FrontEnd(self.domain)
        self.vault = self.domain.hosts[0].module.vault

    def key(self, place: BackingKey | None = PLACE, *, shredded: int = 0) -> tuple[BackingKeyMapping, bytes]:
        """Return what the key store service knows of a new key, and the sealed head, which may say something else."""
        metadata = decode_metadata(self.vault.open_metadata(self.front_end.records[self.front_end.create()].head))
        origin: OriginType = "AWS_KMS" if place is None else "EXTERNAL_KEY_STORE"
        changed = encode_metadata(replace(metadata, store=place, origin=origin, shredded=shredded))
        return BackingKeyMapping(metadata.arn, PLACE.store, PLACE.key), self.vault.seal_metadata(changed).head

    def told(self, *keys: tuple[BackingKeyMapping, bytes]) -> tuple[KmsKeyStatus, ...]:
        """Return what the module tells, in an order that the key store service takes."""
        answer = self.domain.hosts[0].call(ReportBoundKeys(keys))
        assert isinstance(answer, KeyStoreKeyStatesResponse)
        request = verify_request(answer.request, get_active_member_keys(self.domain.state), self.domain.clock.now())
        assert request.task == "reconcile"
        return KMS_KEY_STATUSES_CODEC.decode(request.content)


def test_it_tells_what_the_heads_say() -> None:
    """Whether a key lives or has ended for good; that there is none, because it was shown none."""
    tied = Tied()
    living, ended, missing = tied.key(), tied.key(shredded=1), (tied.key()[0], b"")
    assert tied.told(living, ended, missing) == (
        KmsKeyStatus(living[0], "living"),
        KmsKeyStatus(ended[0], "ended"),
        KmsKeyStatus(missing[0], "missing"),
    )


def test_it_says_nothing_of_what_it_cannot_know() -> None:
    """A head that does not open, that of another key, and those of keys that are tied elsewhere, or to nothing."""
    tied = Tied()
    (one, metadata), (_, other) = tied.key(shredded=1), tied.key(shredded=1)
    elsewhere = tied.key(replace(PLACE, key="other"), shredded=1)
    assert tied.told((one, metadata[:-1]), (one, other), elsewhere, tied.key(None, shredded=1)) == ()
