"""A successor has another ARN than the old key, which must not let a caller with only keystead:ReKey read the data."""

from base64 import b64decode

import pytest

from tests.simulators.modules import ACCOUNT
from tests.unit.access.effects import ALLOW_ALL, SECRET, create_caller, format_policy
from tests.unit.access.installation import Installation

OLD, NEW = "<old key>", "<new key>"
READING = ["kms:Decrypt", "kms:ReEncryptFrom"]
CONTEXT = {"team": "red"}


def allow(action, resource="*", **members):
    return {"Effect": "Allow", "Action": action, "Resource": resource, **members}


def deny(action, resource=OLD, **members):
    return {"Effect": "Deny", "Action": action, "Resource": resource, **members}


OPEN = allow(["kms:*", "keystead:ReKey"], Principal={"AWS": ACCOUNT})
MIGRATION = allow(["keystead:ReKey", "kms:ReEncryptTo", "kms:CreateKey", "kms:CreateAlias", "kms:TagResource"])


@pytest.fixture(scope="module")
def installation():
    return Installation()


class Migration:
    """An old key with a ciphertext, and the alias of its successor."""

    def __init__(self, installation, *, has_successor):
        self.installation = installation
        tags = [{"TagKey": "team", "TagValue": "red"}]
        self.old = installation.run("CreateKey", Policy=format_policy(OPEN), Tags=tags)["KeyMetadata"]["Arn"]
        encrypted = installation.run("Encrypt", KeyId=self.old, Plaintext=SECRET, EncryptionContext=CONTEXT)
        self.item = {"CiphertextBlob": encrypted["CiphertextBlob"], "EncryptionContext": CONTEXT}
        self.alias = f"alias/{self.old.rpartition('/')[2]}"
        self.new = (
            installation.run("Keystead.ReKey", NewKeyId=self.alias, **self.item)["NewKeyId"] if has_successor else ""
        )

    def format_policy(self, *statements):
        return format_policy(*statements).replace(OLD, self.old).replace(NEW, self.new)

    def add_to_key_policy(self, *statements):
        for key in filter(None, (self.old, self.new)):
            self.installation.run("PutKeyPolicy", KeyId=key, Policy=self.format_policy(OPEN, *statements))

    def rekey_as(self, statements, new_key=None):
        """Return the error message of ReKey, which ReKeyBatch must give too; empty if the data has moved."""
        installation, new_key = self.installation, new_key or self.alias
        caller = create_caller(installation.credentials, ACCOUNT, 0, self.format_policy(*statements))
        before = installation.read_state()
        response = installation.send_with_access_key("Keystead.ReKey", {"NewKeyId": new_key, **self.item}, caller)
        batch = {"NewKeyId": new_key, "Items": [self.item]}
        (result,) = installation.send_with_access_key("Keystead.ReKeyBatch", batch, caller)["Items"]
        assert result.get("ErrorMessage") == response.get("Message")
        if "__type" in response:
            assert installation.read_state() == before
            return response["Message"]
        decrypted = installation.run("Decrypt", CiphertextBlob=result["CiphertextBlob"], EncryptionContext=CONTEXT)
        assert b64decode(decrypted["Plaintext"]) == SECRET
        return ""


CALLERS_WHO_WOULD_GAIN = {
    "a Deny on the ARN": [ALLOW_ALL, deny(READING)],
    "a Deny of Decrypt alone": [MIGRATION, allow("kms:Decrypt"), deny("kms:Decrypt")],
    "a Deny with a wildcard": [ALLOW_ALL, deny(READING, f"{OLD}*")],
    "a Deny for this context": [
        ALLOW_ALL,
        deny(READING, Condition={"StringEquals": {"kms:EncryptionContext:team": "red"}}),
    ],
    "an Allow of all other keys": [MIGRATION, {"Effect": "Allow", "Action": "kms:Decrypt", "NotResource": OLD}],
    "an Allow for a later request": [
        MIGRATION,
        allow("kms:Decrypt", Condition={"StringLike": {"kms:RequestAlias": "alias/*"}}),
        deny(READING),
    ],
    "a second Deny that may not hold later": [
        ALLOW_ALL,
        deny(READING),
        deny(READING, "*", Condition={"NotIpAddress": {"aws:SourceIp": "198.51.100.0/24"}}),
    ],
    "ReEncrypt to a third key": [MIGRATION, allow("kms:ReEncryptFrom"), deny(READING)],
    "a grant to itself": [MIGRATION, allow("kms:CreateGrant"), deny(READING)],
    "a new key policy": [MIGRATION, allow("kms:PutKeyPolicy"), deny("kms:PutKeyPolicy")],
    "a new tag": [
        MIGRATION,
        allow("kms:Decrypt", Condition={"StringEquals": {"aws:ResourceTag/team": "blue"}}),
        deny("kms:TagResource"),
    ],
}
CALLERS_WHO_GAIN_NOTHING = {
    "everything": [ALLOW_ALL],
    "only the migration": [MIGRATION],
    "the migration of this key": [allow("keystead:ReKey", OLD), allow(MIGRATION["Action"][1:])],
    "no Allow behind the Deny": [MIGRATION, deny(READING)],
    "a Deny on all keys": [ALLOW_ALL, deny(READING, "*")],
    "a Deny on all keys and on the ARN": [ALLOW_ALL, deny(READING, "*"), deny(READING)],
    "a Deny by tag": [ALLOW_ALL, deny(READING, "*", Condition={"StringEquals": {"aws:ResourceTag/team": "red"}})],
    "a Deny for another context": [
        ALLOW_ALL,
        deny(READING, Condition={"StringEquals": {"kms:EncryptionContext:team": "blue"}}),
    ],
    "a reader who may not administer": [ALLOW_ALL, deny(["kms:PutKeyPolicy", "kms:ScheduleKeyDeletion"])],
}


@pytest.mark.parametrize("has_successor", [False, True])
@pytest.mark.parametrize("name", CALLERS_WHO_WOULD_GAIN)
def test_a_caller_who_could_read_only_the_successor_is_refused(installation, name, has_successor):
    migration = Migration(installation, has_successor=has_successor)
    assert "keystead:ReKeyToOtherKey" in migration.rekey_as(CALLERS_WHO_WOULD_GAIN[name])
    assert not migration.rekey_as(CALLERS_WHO_WOULD_GAIN[name], migration.old)


@pytest.mark.parametrize("has_successor", [False, True])
@pytest.mark.parametrize("name", CALLERS_WHO_GAIN_NOTHING)
def test_other_callers_need_only_the_permission_to_rekey(installation, name, has_successor):
    assert not Migration(installation, has_successor=has_successor).rekey_as(CALLERS_WHO_GAIN_NOTHING[name])


def test_statements_may_name_an_existing_successor(installation):
    migration = Migration(installation, has_successor=True)
    assert migration.rekey_as([MIGRATION, allow("kms:Decrypt", NEW)])
    assert not migration.rekey_as([ALLOW_ALL, deny(READING), deny(READING, NEW)])


def test_a_deny_in_the_key_policy_is_no_protection_from_a_caller_who_can_replace_it(installation):
    migration = Migration(installation, has_successor=False)
    migration.add_to_key_policy(deny(READING, "*", Principal="*"))
    assert "keystead:ReKeyToOtherKey" in migration.rekey_as([ALLOW_ALL, deny("kms:PutKeyPolicy")])


@pytest.mark.parametrize("has_successor", [False, True])
@pytest.mark.parametrize("resource", [OLD, f"{OLD}*", "arn:aws:kms:*:*:key/${aws:PrincipalTag/key, 'none'}"])
def test_a_key_policy_that_names_the_old_key_protects_the_successor_less(installation, resource, has_successor):
    """The statement is about another principal, who could read the result."""
    migration = Migration(installation, has_successor=has_successor)
    guests = {"Principal": "*", "Condition": {"StringEquals": {"aws:PrincipalTag/kind": "guest"}}}
    migration.add_to_key_policy(deny(READING, resource, **guests))
    assert "keystead:ReKeyToOtherKey" in migration.rekey_as([MIGRATION])
    other_key = allow("keystead:ReKeyToOtherKey", Principal={"AWS": ACCOUNT})
    migration.add_to_key_policy(deny(READING, resource, **guests), other_key)
    assert not migration.rekey_as([MIGRATION, allow("keystead:ReKeyToOtherKey")])


@pytest.mark.parametrize("action", ["kms:GetKeyPolicy", "kms:ListResourceTags"])
def test_a_new_key_does_not_show_the_settings_that_the_old_key_denies(installation, action):
    migration = Migration(installation, has_successor=False)
    assert action in migration.rekey_as([ALLOW_ALL, deny(action)])
    assert not migration.rekey_as([MIGRATION, deny(action)])
