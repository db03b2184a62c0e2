"""A caller who is explicitly denied an effect cannot get it through another request.

``ROUTES`` says which effects each operation of KMS, S3 and KMIP can give. The test first observes that the operation
gives exactly those to a caller who may do everything. It then denies the AWS actions of each effect, by the resource's
ARN and in each kind of policy, and observes that the effect is gone.
"""

import pytest

from keystead.core.kmip.constants import Operation as KmipOperation
from keystead.core.objects.operations import OPERATIONS as S3_OPERATIONS
from keystead.core.operations.table import OPERATIONS as KMS_OPERATIONS
from keystead.core.protocols.aws_json.kmip import KMIP_OPERATIONS
from tests.simulators.modules import ACCOUNT
from tests.unit.access.effects import Denial, Effect, KeyObserver, create_caller, format_policy, observe_s3_request
from tests.unit.access.installation import Installation

AWS_ACTIONS = {
    Effect.PLAINTEXT: ["kms:Decrypt", "kms:ReEncryptFrom"],
    Effect.KEY_END: ["kms:DeleteImportedKeyMaterial", "kms:DisableKey", "kms:ScheduleKeyDeletion"],
    Effect.KEY_POLICY: ["kms:PutKeyPolicy"],
    Effect.KEY_METADATA: ["kms:DescribeKey", "kms:GetKeyPolicy", "kms:ListResourceTags"],
    Effect.CONTENT: ["s3:GetObject", "s3:GetObjectVersion"],
    Effect.OBJECT_END: ["s3:DeleteObject", "s3:DeleteObjectVersion"],
    Effect.BUCKET_POLICY: ["s3:DeleteBucketPolicy", "s3:PutBucketPolicy"],
    Effect.OBJECT_METADATA: ["s3:GetObject", "s3:GetObjectVersion"],
    Effect.TAGS_AND_LOCKS: [
        *("s3:GetObjectLegalHold", "s3:GetObjectRetention", "s3:GetObjectTagging", "s3:GetObjectVersionTagging")
    ],
}
EFFECTS_THAT_ONE_DENY_STOPS = {Effect.OBJECT_END}
"""Amazon S3 deletes no unversioned object if either of the actions is denied."""

WITHOUT_DIRECT_EFFECT = {
    "kms": """
        CancelKeyDeletion ConnectCustomKeyStore CreateAlias CreateCustomKeyStore CreateGrant CreateKey Decapsulate
        DeleteAlias DeleteCustomKeyStore DeriveSharedSecret DescribeCustomKeyStores DisableKeyRotation
        DisconnectCustomKeyStore EnableKey EnableKeyRotation Encapsulate Encrypt GenerateDataKey GenerateDataKeyPair
        GenerateDataKeyPairWithoutPlaintext GenerateDataKeyWithoutPlaintext GenerateMac GenerateRandom GetKeyLastUsage
        GetKeyRotationStatus GetParametersForImport GetPublicKey ImportKeyMaterial ListAliases ListGrants
        ListKeyPolicies ListKeyRotations ListKeys ListRetirableGrants ReplicateKey RetireGrant RevokeGrant
        RotateKeyOnDemand Sign TagResource UntagResource UpdateAlias UpdateCustomKeyStore UpdateKeyDescription
        UpdatePrimaryRegion Verify VerifyMac Keystead.CheckPermissions Keystead.CountEvents Keystead.CreateKey
        Keystead.CreateKmipObjects Keystead.DeleteShreddingRule Keystead.DescribeDomain Keystead.DescribePlacement
        Keystead.DescribeShredding Keystead.DescribeSuspension Keystead.Encrypt Keystead.EncryptBatch
        Keystead.GenerateDataKeyBatch Keystead.ListKeyMaterials Keystead.LookupEvents Keystead.ReinstateKey
        Keystead.UpdateKmipObject
    """,
    "s3": """
        AbortMultipartUpload CompleteMultipartUpload CreateBucket CreateMultipartUpload DeleteBucket DeleteBucketCors
        DeleteBucketEncryption DeleteBucketLifecycle DeleteBucketOwnershipControls DeleteBucketTagging
        DeleteObjectTagging DeletePublicAccessBlock GetBucketAccelerateConfiguration GetBucketAcl GetBucketCors
        GetBucketEncryption GetBucketLifecycleConfiguration GetBucketLocation GetBucketLogging
        GetBucketNotificationConfiguration GetBucketOwnershipControls GetBucketPolicy GetBucketReplication
        GetBucketRequestPayment GetBucketTagging GetBucketVersioning GetBucketWebsite GetObjectAcl GetObjectAttributes
        GetObjectLockConfiguration GetPublicAccessBlock HeadBucket ListBuckets ListMultipartUploads ListObjectVersions
        ListObjects ListParts PutBucketAcl PutBucketCors PutBucketEncryption PutBucketLifecycleConfiguration
        PutBucketOwnershipControls PutBucketTagging PutBucketVersioning PutObjectAcl PutObjectLegalHold
        PutObjectLockConfiguration PutObjectRetention PutObjectTagging PutPublicAccessBlock RewrapObject UploadPart
    """,
    "kmip": """
        ACTIVATE ADD_ATTRIBUTE CREATE CREATE_KEY_PAIR DISCOVER_VERSIONS ENCRYPT GET_ATTRIBUTE_LIST LOCATE
        MODIFY_ATTRIBUTE QUERY REGISTER REVOKE
    """,
}
"""The operations that give none of the effects. KMIP's Revoke changes an attribute, and leaves the key enabled."""
ROUTES = {
    **{(protocol, name): set() for protocol, names in WITHOUT_DIRECT_EFFECT.items() for name in names.split()},
    ("kms", "Decrypt"): {Effect.PLAINTEXT},
    ("kms", "DeleteImportedKeyMaterial"): {Effect.KEY_END},
    ("kms", "DescribeKey"): {Effect.KEY_METADATA},
    ("kms", "DisableKey"): {Effect.KEY_END},
    ("kms", "GetKeyPolicy"): {Effect.KEY_METADATA},
    ("kms", "ListResourceTags"): {Effect.KEY_METADATA},
    ("kms", "PutKeyPolicy"): {Effect.KEY_POLICY},
    ("kms", "ReEncrypt"): {Effect.PLAINTEXT},
    ("kms", "ScheduleKeyDeletion"): {Effect.KEY_END},
    ("kms", "Keystead.ConfirmHandover"): {Effect.KEY_END},
    ("kms", "Keystead.DecryptBatch"): {Effect.PLAINTEXT},
    ("kms", "Keystead.DescribeKmipObject"): {Effect.KEY_METADATA},
    ("kms", "Keystead.DestroyKmipObject"): {Effect.KEY_END},
    ("kms", "Keystead.EndKeyMaterial"): {Effect.KEY_END},
    ("kms", "Keystead.GetKmipObject"): {Effect.PLAINTEXT, Effect.KEY_METADATA},
    ("kms", "Keystead.HandOverKey"): {Effect.KEY_END},
    ("kms", "Keystead.ListKmipObjects"): {Effect.KEY_METADATA},
    ("kms", "Keystead.PutShreddingRule"): {Effect.KEY_END},
    ("kms", "Keystead.ReKey"): {Effect.PLAINTEXT, Effect.KEY_METADATA},
    ("kms", "Keystead.ReKeyBatch"): {Effect.PLAINTEXT, Effect.KEY_METADATA},
    ("kms", "Keystead.SearchKeys"): {Effect.KEY_METADATA},
    ("kms", "Keystead.ShredKey"): {Effect.KEY_END},
    ("kms", "Keystead.SuspendKey"): {Effect.KEY_END},
    ("kms", "Tagging.GetResources"): {Effect.KEY_METADATA},
    ("s3", "CopyObject"): {Effect.CONTENT, Effect.OBJECT_METADATA, Effect.TAGS_AND_LOCKS},
    ("s3", "DeleteBucketPolicy"): {Effect.BUCKET_POLICY},
    ("s3", "DeleteObject"): {Effect.OBJECT_END},
    ("s3", "DeleteObjects"): {Effect.OBJECT_END},
    ("s3", "GetObject"): {Effect.CONTENT, Effect.OBJECT_METADATA, Effect.TAGS_AND_LOCKS},
    ("s3", "GetObjectLegalHold"): {Effect.TAGS_AND_LOCKS},
    ("s3", "GetObjectRetention"): {Effect.TAGS_AND_LOCKS},
    ("s3", "GetObjectTagging"): {Effect.TAGS_AND_LOCKS},
    ("s3", "HeadObject"): {Effect.OBJECT_METADATA, Effect.TAGS_AND_LOCKS},
    ("s3", "PutBucketPolicy"): {Effect.BUCKET_POLICY},
    ("s3", "PutObject"): {Effect.OBJECT_END},
    ("s3", "UploadPartCopy"): {Effect.CONTENT},
    ("kmip", "DECRYPT"): {Effect.PLAINTEXT},
    ("kmip", "DELETE_ATTRIBUTE"): {Effect.KEY_METADATA},
    ("kmip", "DESTROY"): {Effect.KEY_END},
    ("kmip", "GET"): {Effect.PLAINTEXT},
    ("kmip", "GET_ATTRIBUTES"): {Effect.KEY_METADATA},
}
OPEN_ROUTES = {
    ("kms", "Keystead.GetKmipObject", Effect.KEY_METADATA): "the KMIP service does not pass the attributes on",
    ("kms", "Keystead.ListKmipObjects", Effect.KEY_METADATA): "it needs only kms:ListKeys (spec/kmip-objects.md)",
    ("kms", "Keystead.SearchKeys", Effect.KEY_METADATA): "only a Deny of kms:ListKeys stops it (spec/key-search.md)",
    ("kms", "Tagging.GetResources", Effect.KEY_METADATA): "key policies hide nothing from it, as with SearchKeys",
    ("s3", "PutObject", Effect.OBJECT_END): "as in Amazon S3, a write replaces an unversioned object",
}
"""The routes that a Deny of the effect's actions leaves open, each with the reason."""
INDIRECT_ROUTES = {
    ("kms", "PutKeyPolicy"): "it can remove a Deny from the key policy",
    ("kms", "CreateGrant"): "it gives access to other principals, but no grant overrides a Deny",
    ("kms", "TagResource"): "as in AWS KMS, tags and aliases decide whether a Deny with a condition on them applies",
    ("kms", "ReplicateKey"): "as in AWS KMS, the replica has the same material under another ARN and policy",
    ("kms", "ImportKeyMaterial"): "as in AWS KMS, it can set an expiry date",
    ("kms", "DisconnectCustomKeyStore"): "as in AWS KMS, it makes all keys of the store unusable",
    ("kms", "Keystead.LookupEvents"): "as in AWS CloudTrail, events show the parameters of changes",
    ("s3", "PutBucketPolicy"): "it can remove a Deny from the bucket policy, like DeleteBucketPolicy",
    ("s3", "PutBucketLifecycleConfiguration"): "Amazon S3 tells its users to deny it too, as a rule deletes objects",
    ("s3", "CompleteMultipartUpload"): "it replaces an unversioned object, like PutObject and CopyObject",
    ("kmip", "LOCATE"): "it tells which objects have an attribute, and needs only kms:ListKeys",
}
"""Routes that take further requests, other principals or time. Each is inherent in an action that can be denied."""
OPERATIONS = [
    *[("kms", name) for name in KMS_OPERATIONS],
    *[("s3", operation.name) for operation in S3_OPERATIONS.values()],
    *[("kmip", operation.name) for operation in KmipOperation],
]


@pytest.fixture(scope="module")
def key_observer():
    return KeyObserver(Installation())


def list_denials(protocol, name, effect):
    if protocol == "s3":
        kinds = ("identity", "bucket", "session")
    elif protocol == "kmip" or name in KMIP_OPERATIONS:
        kinds = ("identity", "key")  # a client certificate belongs to a user, who has no session policy
    else:
        kinds = ("identity", "key", "session")
    actions = AWS_ACTIONS[effect]
    choices = [[action] for action in actions] if effect in EFFECTS_THAT_ONE_DENY_STOPS else [actions]
    return [Denial(kind, chosen) for kind in kinds for chosen in choices]


def test_the_tables_name_exactly_the_operations():
    assert ROUTES.keys() == set(OPERATIONS), "classify a new operation in WITHOUT_DIRECT_EFFECT or ROUTES"
    assert INDIRECT_ROUTES.keys() <= ROUTES.keys()
    assert all(effect in ROUTES[protocol, name] for protocol, name, effect in OPEN_ROUTES)


@pytest.mark.parametrize(("protocol", "name"), OPERATIONS)
def test_a_denied_effect_has_no_other_route(key_observer, protocol, name):
    observers = {"kms": key_observer.observe_kms_request, "kmip": key_observer.observe_kmip_request}
    observe = observers.get(protocol, observe_s3_request)
    effects = ROUTES[protocol, name]

    assert observe(name, Denial()) == effects
    for effect in effects:
        is_open = (protocol, name, effect) in OPEN_ROUTES
        for denial in list_denials(protocol, name, effect):
            assert (effect in observe(name, denial)) == is_open, (effect, denial)


@pytest.mark.parametrize(("effect", "is_listed"), [("Allow", True), (None, True), ("Deny", False)])
def test_only_a_deny_of_the_last_use_stops_the_list_of_key_materials(effect, is_listed):
    installation = Installation()
    key = installation.run("CreateKey")["KeyMetadata"]["Arn"]
    statements = [{"Effect": "Allow", "Action": "kms:ListKeyRotations", "Resource": "*"}]
    if effect:
        statements.append({"Effect": effect, "Action": "kms:GetKeyLastUsage", "Resource": key})
    caller = create_caller(installation.credentials, ACCOUNT, 0, format_policy(*statements))
    response = installation.send_with_access_key("Keystead.ListKeyMaterials", {"KeyId": key}, caller)
    assert ("Materials" in response) == is_listed
    assert ("kms:GetKeyLastUsage" in response.get("Message", "")) != is_listed
