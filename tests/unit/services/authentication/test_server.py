"""Vouchers follow the sessions of their regions."""

from dataclasses import dataclass

from keystead.core.protocols.module_session.handshake import Session
from keystead.identifiers import Region
from keystead.services.authentication.server import CachingMacKeyProvider
from tests.simulators.modules import ModuleDomain

NEAR, FAR = Region("eu-central-1"), Region("us-east-1")


@dataclass
class FakeSessionKeeper:
    """Where the session of one region is."""

    current_session: Session | None = None


def test_each_region_has_the_proof_key_of_its_session() -> None:
    """In a place that never changes, and none while there is no session; a session's proof key is derived once."""
    domain = ModuleDomain(1).install_domain_key()
    near, far = FakeSessionKeeper(), FakeSessionKeeper(domain.negotiate_session("voucher"))
    vouching = CachingMacKeyProvider({NEAR: near, FAR: far})
    assert set(vouching.get_mac_keys_by_region()) == {FAR}
    first = vouching.get_mac_keys_by_region()[FAR]
    assert far.current_session is not None
    assert (first.index, vouching.get_session_tokens()) == (1, (b"", far.current_session.operator_key_token))
    near.current_session = domain.negotiate_session("voucher")
    assert vouching.get_mac_keys_by_region()[FAR] is first
    assert vouching.get_mac_keys_by_region()[NEAR].index == 0
    assert vouching.get_session_tokens() == (
        near.current_session.operator_key_token,
        far.current_session.operator_key_token,
    )
    far.current_session = domain.negotiate_session("voucher")
    assert vouching.get_mac_keys_by_region()[FAR] is not first
    near.current_session = None
    assert set(vouching.get_mac_keys_by_region()) == {FAR}
    assert vouching.get_session_tokens() == (b"", far.current_session.operator_key_token)
