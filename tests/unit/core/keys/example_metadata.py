"""The metadata of an ordinary key."""

from keystead.core.keys.metadata import KeyMetadata, KeyVersion, ReplayProtectionEntry
from keystead.identifiers import AccountId, KeyId, Region

VERSION = KeyVersion(number=1, material_id=bytes(32), token=bytes(32), created=5, kind="CREATED", domain_key=bytes(16))
METADATA = KeyMetadata(
    account=AccountId("111122223333"),
    region=Region("eu-central-1"),
    key_id=KeyId("867f5ebb-d842-8939-a284-749b636cee34"),
    generation=1,
    created=5,
    spec="SYMMETRIC_DEFAULT",
    usage="ENCRYPT_DECRYPT",
    origin="AWS_KMS",
    versions=(VERSION,),
    policy=bytes(32),
    recent=(ReplayProtectionEntry(bytes(16), 9),),
)
