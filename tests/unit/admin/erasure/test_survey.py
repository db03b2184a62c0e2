"""The search for erasures asks a real module."""

from keystead.admin.erasure.survey import _inspect_key
from tests.simulators.deleted_keys import DirectConnection, OwnedKey, run


def test_a_held_key_is_no_erasure_until_it_is_shredded():
    key = OwnedKey()
    module = DirectConnection(key.domain.hosts[0])
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    key.pass_days(8)
    assert run(_inspect_key(module, key.id, key.record, [])) is None
    key.call("Keystead.ShredKey")
    assert run(_inspect_key(module, key.id, key.record, [])).key == key.id
