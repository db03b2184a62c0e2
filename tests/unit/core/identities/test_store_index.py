"""An index that follows changes equals one that is built from scratch, and so does the encoding."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import astuple

from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.core.identities.store import IdentityStore, SealingKey
from keystead.core.identities.store_index import IdentityStoreIndex
from keystead.services.authentication.store_codec import StoreCodec, encode_store

KEYS = (SealingKey(1, bytes(32)),)
IDENTITIES = [
    Identity(f"arn:aws:iam::{account}:{name}", f"{account}{name}", keys=(LongTermKey(account + name, b"s", 0, active),))
    for account in ("111122223333", "444455556666")
    for name in ("root", "user/ada", "user/Ada", "role/app")
    for active in (True, False)
]
POLICIES = [
    ManagedPolicy(f"arn:aws:iam::111122223333:policy/{name}", name, (PolicyVersion(1, text, 0),), 1, 1)
    for name in "ab"
    for text in ("{}", "{ }")
]
STORES = st.builds(
    lambda identities, policies: IdentityStore(tuple(identities), KEYS, KEYS, policies=tuple(policies)),
    st.lists(st.sampled_from(IDENTITIES), max_size=20)
    | st.lists(st.sampled_from(IDENTITIES), unique_by=lambda identity: identity.arn),
    st.lists(st.sampled_from(POLICIES), max_size=3),
)


def list_tables(index):
    """Return the content of an index in a form that can be compared."""
    return [getattr(table, "__dict__", table) for table in astuple(index)]


@given(st.lists(STORES, min_size=2, max_size=4))
def test_an_updated_index_equals_a_new_one(versions):
    index, before = IdentityStoreIndex(), IdentityStore()
    for stored in versions:
        index, before = index.apply_change(before, stored), stored
        assert list_tables(index) == list_tables(IdentityStoreIndex().apply_change(IdentityStore(), stored))


@given(st.lists(STORES, min_size=2, max_size=4))
def test_reusing_encodings_gives_the_canonical_encoding(versions):
    codec = StoreCodec()
    for stored in versions:
        assert codec.encode(stored) == (encode_store(stored), stored)
        assert codec.decode(encode_store(stored)) == stored
