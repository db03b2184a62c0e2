"""What is known about a key, and the actions that can succeed on it."""

from collections.abc import Mapping
from typing import Final

import msgspec

from keystead.core.access.callers import NamedPolicy
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.condition_keys import ConditionValue, group_by_condition_key
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES
from keystead.core.policy.grants import Grant
from keystead.core.policy.key_policy import build_default_policy
from keystead.core.policy.signers import find_required_request_signers
from keystead.core.protocols.aws_json.shapes import KeyMetadata
from keystead.identifiers import AccountId

_REENCRYPT_ACTIONS: Final = ("kms:ReEncryptFrom", "kms:ReEncryptTo", "keystead:ReKey", "keystead:ReKeyToOtherKey")
_NOT_DECIDED_BY_KEY_POLICY: Final = ACTIONS_EXEMPT_FROM_KEY_POLICIES | {"kms:RetireGrant", "kms:ReEncrypt"}
OPERATIONS_BY_ACTION: Final = {
    **{
        f"kms:{name}": operation
        for name, operation in OPERATIONS.items()
        if "." not in name and f"kms:{name}" not in _NOT_DECIDED_BY_KEY_POLICY
    },
    **dict.fromkeys(_REENCRYPT_ACTIONS, OPERATIONS["ReEncrypt"]),
    **{f"keystead:{name}": OPERATIONS[f"Keystead.{name}"] for name in ("ReinstateKey", "ShredKey", "SuspendKey")},
}
"""The actions that a key policy decides."""
_USES_BY_KEY_USAGE: Final = {
    "ENCRYPT_DECRYPT": ("kms:Encrypt", "kms:Decrypt", *_REENCRYPT_ACTIONS),
    "SIGN_VERIFY": ("kms:Sign", "kms:Verify"),
    "GENERATE_VERIFY_MAC": ("kms:GenerateMac", "kms:VerifyMac"),
    "KEY_AGREEMENT": ("kms:DeriveSharedSecret",),
    "ENCAPSULATE_DECAPSULATE": ("kms:Encapsulate", "kms:Decapsulate"),
}
_TAG_PREFIX: Final = "aws:resourcetag/"
ASSUMED_POLICY_NAME: Final = "assumed default key policy"


class KeyFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Everything about a key that authorization depends on. None stands for a part that could not be read."""

    arn: str
    metadata: KeyMetadata | None = None
    policy: str | None = None
    grants: tuple[Grant, ...] | None = None
    tags: Mapping[str, str] | None = None
    aliases: tuple[str, ...] | None = None
    kmip_client: str | None = None
    """Empty if the key protects no KMIP object."""
    unread: tuple[str, ...] = ()
    """Each missing part, with the reason."""

    @property
    def account(self) -> AccountId:
        """The account that owns the key."""
        return AccountId(self.arn.split(":")[4])

    @property
    def assumed_policy(self) -> str:
        """The key policy, or the default policy if it could not be read."""
        return self.policy or build_default_policy(self.account)

    @property
    def named_policy(self) -> NamedPolicy:
        """The assumed policy, under a name that says whether it was read."""
        name = "key policy" if self.policy else ASSUMED_POLICY_NAME
        return NamedPolicy(name, PolicyKind.KEY, self.assumed_policy)

    def list_signers(self) -> tuple[str, ...]:
        """Return the values of ``keystead:SignedWith``, one of which each use or change of the key needs."""
        policy = compile_policy(parse_policy(self.assumed_policy))
        return tuple(signer.hex() for signer in find_required_request_signers(policy))

    def build_conditions(self) -> dict[str, ConditionValue]:
        """Return the known condition keys. An empty tuple marks a key, or a prefix of keys, as known to be absent."""
        values: dict[str, ConditionValue] = {"aws:resourceaccount": self.account}
        if self.tags is not None:
            values |= {_TAG_PREFIX: (), **group_by_condition_key(_TAG_PREFIX, self.tags.items())}
        if self.aliases is not None:
            values["kms:resourcealiases"] = self.aliases
        if self.kmip_client is not None:
            values["keystead:kmipclient"] = self.kmip_client or ()
        values["aws:requestedregion"] = self.arn.split(":")[3]
        if (metadata := self.metadata) is not None:
            regions = metadata.multi_region_configuration
            values["kms:keyspec"] = values["kms:customermasterkeyspec"] = metadata.key_spec or ()
            values["kms:keyusage"] = values["kms:customermasterkeyusage"] = metadata.key_usage or ()
            values["kms:keyorigin"] = metadata.origin or ()
            values["kms:multiregion"] = "true" if regions else "false"
            values["kms:multiregionkeytype"] = (regions.multi_region_key_type or ()) if regions else ()
        return values

    def find_obstacle(self, action: str, account: str) -> str:
        """Return why no policy can make an action succeed for a caller of this account; empty if one can."""
        operation = OPERATIONS_BY_ACTION[action]
        if account != self.account and not operation.cross_account:
            return f"{action} does not work on a key of another account"
        if self.metadata is None or operation.effect != "use":
            return ""
        spec, usage = self.metadata.key_spec, self.metadata.key_usage or ""
        makes_data_key = action.startswith("kms:GenerateDataKey") and spec == SYMMETRIC_DEFAULT
        if makes_data_key or action in _USES_BY_KEY_USAGE[usage]:
            return ""
        return f"{action} does not work on a key with the spec {spec} and the usage {usage}"
