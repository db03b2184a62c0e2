"""``key create --if-missing`` accepts no key whose policy gives more than the wanted one."""

from keystead.client.existing_keys import is_same_policy
from keystead.core.identities.access_jobs import build_naming_statement
from tests.unit.client.access.examples import ROOT, USER, build_key


def test_the_naming_statement_is_ignored_only_if_it_ends_when_the_key_has_a_name():
    wanted, naming = build_key().policy, build_naming_statement(USER.arn, "2100-01-01T00:00:00Z")
    assert is_same_policy(build_key(naming).policy, wanted, ROOT.arn)
    del naming["Condition"]["Null"]
    assert not is_same_policy(build_key(naming).policy, wanted, ROOT.arn)
