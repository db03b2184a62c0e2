"""The fingerprint is computed from the module's keys, not taken from its answer."""

import msgspec
import pytest

from keystead.admin.provision.modules import _verify_fingerprint
from keystead.core.domain.state import RootSlotKind
from keystead.core.protocols.module_session.messages import GenesisSignatureResponse, ModulePublicKeysResponse
from keystead.errors import FormatError
from tests.simulators.modules import ModuleDomain


@pytest.fixture(scope="module")
def identity() -> ModulePublicKeysResponse:
    """Return the answer of a module."""
    one = ModuleDomain(1).hosts[0].module.identity
    public = one.signing.public_key
    return ModulePublicKeysResponse(public.ed25519, public.mldsa65, one.sealing.public_key, one.slot, one.fingerprint)


def test_the_fingerprint_of_a_module_is_computed_from_its_keys(identity: ModulePublicKeysResponse) -> None:
    """The computed fingerprint equals the one in the module's log."""
    assert _verify_fingerprint(identity) == identity.fingerprint


@pytest.mark.parametrize(
    "shown",
    [
        {"ed25519": bytes(32)},
        {"mldsa65": bytes(1952)},
        {"sealing": bytes(1216)},
        {"slot": RootSlotKind.MEMORY},
    ],
    ids=lambda shown: next(iter(shown)),
)
def test_keys_that_do_not_match_the_claimed_fingerprint_are_rejected(
    identity: ModulePublicKeysResponse, shown: dict[str, object]
) -> None:
    """Otherwise an operator could confirm the wrong module."""
    with pytest.raises(FormatError, match="does not match its public keys"):
        _verify_fingerprint(msgspec.structs.replace(identity, **shown))


def test_a_response_that_is_not_an_identity_is_rejected() -> None:
    """Another answer is refused."""
    with pytest.raises(FormatError, match="the module sent an answer of the wrong type"):
        _verify_fingerprint(GenesisSignatureResponse(b"signature"))
