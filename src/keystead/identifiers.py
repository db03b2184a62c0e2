"""Identifier types, and their canonical string formats.

A key id is a lower-case UUID, or ``mrk-`` followed by 32 lower-case hexadecimal digits. Ids of modules, operators and
domain keys are 16 bytes, ids of domains 32 bytes; as text they are lower-case hexadecimal.
"""

import re
from typing import Final, NewType

import msgspec

AccountId = NewType("AccountId", str)
"""Twelve decimal digits."""
Region = NewType("Region", str)
KeyId = NewType("KeyId", str)
AliasName = NewType("AliasName", str)
"""``alias/`` followed by 1 to 250 letters, digits, ``:``, ``/``, ``_`` and ``-``."""
PrincipalArn = NewType("PrincipalArn", str)

DomainId = NewType("DomainId", bytes)
"""SHA-256 of the genesis document."""
ModuleId = NewType("ModuleId", bytes)
OperatorId = NewType("OperatorId", bytes)
DomainKeyId = NewType("DomainKeyId", bytes)

PARTITION: Final = "aws"
OWN_ACCOUNT_ROLE_PREFIX: Final = f"arn:{PARTITION}:iam:::role/"
"""In AssumeRoleWithWebIdentity, an ARN without an account names a role of the installation's own account."""
MULTI_REGION_PREFIX: Final = "mrk-"
"""Prefix of the ids of multi-Region keys. It sorts after all other key ids."""
_KEY_ID_PATTERN = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|mrk-[0-9a-f]{32}")
_ALIAS_PATTERN = re.compile(r"alias/[a-zA-Z0-9:/_-]{1,250}")
_ACCOUNT_PATTERN = re.compile(r"[0-9]{12}")
_REGION_PATTERN = re.compile(r"(?!cn-|us-gov-|us-iso|eu-iso|eusc-)([a-z]+-){2,3}[0-9]+")
"""Excludes the regions of other AWS partitions, because clients expect another partition in their ARNs."""
_ARN_FIELD_COUNT: Final = 6


def is_key_id(text: str) -> bool:
    """Whether the string is a key id in canonical form."""
    return _KEY_ID_PATTERN.fullmatch(text) is not None


def is_accepted_by_terraform(key_id: str) -> bool:
    """Whether Terraform and OpenTofu accept a key id. Of UUIDs, they know only versions 1 to 5."""
    return key_id.startswith(MULTI_REGION_PREFIX) or key_id.split("-")[2][0] in "12345"


def format_key_id(raw: bytes | bytearray, *, multi_region: bool) -> KeyId:
    """Format 16 random bytes as a key ID."""
    digits = raw.hex()
    if multi_region:
        return KeyId(f"{MULTI_REGION_PREFIX}{digits}")
    return KeyId(f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}")


def is_alias_name(text: str) -> bool:
    """Whether the string is a valid alias name."""
    return _ALIAS_PATTERN.fullmatch(text) is not None


def is_account_id(text: str) -> bool:
    """Whether the string is a 12-digit account id."""
    return _ACCOUNT_PATTERN.fullmatch(text) is not None


def is_region(text: str) -> bool:
    """Whether the string is a valid region name in the ``aws`` partition."""
    return _REGION_PATTERN.fullmatch(text) is not None


class Arn(msgspec.Struct, frozen=True):
    """The ARN of a KMS resource: ``arn:aws:kms:REGION:ACCOUNT:RESOURCE``."""

    region: Region
    account: AccountId
    resource: str
    """``key/KEY_ID`` or ``alias/NAME``."""

    def __str__(self) -> str:
        """Return the ARN as a string."""
        return f"arn:{PARTITION}:kms:{self.region}:{self.account}:{self.resource}"


def key_arn(region: str, account: str, key_id: str) -> str:
    """Return the ARN of a key."""
    return f"arn:{PARTITION}:kms:{region}:{account}:key/{key_id}"


def alias_arn(region: str, account: str, name: str) -> str:
    """Return the ARN of an alias; ``name`` includes ``alias/``."""
    return f"arn:{PARTITION}:kms:{region}:{account}:{name}"


def root_arn(account: str) -> PrincipalArn:
    """Return the ARN of an account's root user."""
    return PrincipalArn(f"arn:{PARTITION}:iam::{account}:root")


def key_id_from_arn(arn: str) -> KeyId | None:
    """Return the key id in a key's ARN, or None if the string is not a key ARN."""
    found = parse_arn(arn)
    key_id = "" if found is None else found.resource.removeprefix("key/")
    return KeyId(key_id) if is_key_id(key_id) else None


def parse_arn(text: str) -> Arn | None:
    """Parse the ARN of a KMS key or alias; return None for any other string."""
    parts = text.split(":", _ARN_FIELD_COUNT - 1)
    if len(parts) != _ARN_FIELD_COUNT or parts[:3] != ["arn", PARTITION, "kms"]:
        return None
    region, account, resource = parts[3:]
    if not (is_region(region) and is_account_id(account) and resource.startswith(("key/", "alias/"))):
        return None
    return Arn(Region(region), AccountId(account), resource)
