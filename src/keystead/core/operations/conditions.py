"""The condition keys of AWS KMS that policies can test (AWS KMS Developer Guide, "Condition keys for AWS KMS").

Names of condition keys ignore case and are lower case here. Booleans are ``true`` and ``false``, numbers decimal.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, TypeAlias, TypeVar

from msgspec import Struct

from keystead.core.domain.state import DomainState
from keystead.core.keys.attachments import read_aliases, read_tags
from keystead.core.keys.metadata import DAY, KeyMetadata
from keystead.core.keys.record import ALIASES, TAGS, OpenedKey
from keystead.core.keys.specs import SYMMETRIC
from keystead.core.operations.grant_constraints import constraint_of
from keystead.core.operations.lifecycle.imports import expiration_model
from keystead.core.operations.lifecycle.rotation import rotation_period
from keystead.core.operations.lifecycle.states import deletion_window
from keystead.core.operations.preconditions import encryption_context
from keystead.core.operations.recipients import AttestedRecipient
from keystead.core.operations.references import ALIAS, AliasNamed, any_reference
from keystead.core.policy.condition_keys import Values, values_by_key
from keystead.core.policy.key_policy import NAME
from keystead.core.policy.signers import SIGNED_WITH
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.extension import SuspendKeyRequest
from keystead.core.protocols.proof import Claims
from keystead.core.protocols.sigv4.client_signature import VerifiedSignature
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256

ConditionKeys: TypeAlias = dict[str, Values]
_Request_co = TypeVar("_Request_co", covariant=True)


class ConditionInputs(Struct, Generic[_Request_co], frozen=True, gc=False):
    """The inputs from which an operation's own condition keys are computed."""

    claims: Claims
    request: _Request_co
    keys: tuple[OpenedKey, ...]
    """All keys that the request needs."""
    place: int | None
    """The index of the key that the permission is for; None if it is not for a key."""


ConditionsOf: TypeAlias = Callable[[ConditionInputs[Any]], ConditionKeys]
"""Returns an operation's own condition keys."""


def truth(value: bool | None) -> str:  # noqa: FBT001, the value itself
    """Format a boolean for a condition; None is false."""
    return "true" if value else "false"


def _of_attributes(spec: str, usage: str, origin: str, multi_region: str) -> ConditionKeys:
    """Return the condition keys for these attributes. ``multi_region`` is PRIMARY, REPLICA or empty."""
    values: ConditionKeys = {
        "kms:keyspec": spec,
        "kms:keyusage": usage,
        "kms:customermasterkeyspec": spec,
        "kms:customermasterkeyusage": usage,
        "kms:keyorigin": origin,
        "kms:multiregion": truth(bool(multi_region)),
    }
    return values | {"kms:multiregionkeytype": multi_region} if multi_region else values


def of_attributes(metadata: KeyMetadata) -> ConditionKeys:
    """Return the condition keys for a key's spec, usage, origin and multi-Region type."""
    related = "" if metadata.multi_region is None else "REPLICA" if metadata.is_replica else "PRIMARY"
    return _of_attributes(metadata.spec, metadata.usage, metadata.origin, related)


def of_new_attributes(request: shapes.CreateKeyRequest) -> ConditionKeys:
    """Return the attribute condition keys of the key that a CreateKey request would create."""
    spec = request.key_spec or request.customer_master_key_spec or SYMMETRIC
    usage, origin = request.key_usage or "ENCRYPT_DECRYPT", request.origin or "AWS_KMS"
    return _of_attributes(spec, usage, origin, "PRIMARY" if request.multi_region else "")


def of_key(key: OpenedKey | None) -> ConditionKeys:
    """Return the condition keys that describe the key: its account, attributes, aliases and tags."""
    if key is None:
        return {}
    metadata = key.metadata
    values = {"aws:resourceaccount": metadata.account} | of_attributes(metadata)
    if metadata.aliases:
        values["kms:resourcealiases"] = tuple(alias.name for alias in read_aliases(key.attachment(ALIASES)))
    return values | values_by_key("aws:resourcetag/", ((tag.key, tag.value) for tag in read_tags(key.attachment(TAGS))))


def of_domain(domain: DomainState) -> ConditionKeys:
    """Return the attributes that the domain requires of modules and operators. An empty list is an absent key."""
    placement = domain.placement
    return {"keystead:moduleattributes": placement.of_modules, "keystead:operatorattributes": placement.of_operators}


def of_signer(signed: VerifiedSignature | None) -> ConditionKeys:
    """Return the digest of the public key that verified the client's signature, if the module has verified one."""
    return {} if signed is None else {SIGNED_WITH: signed.signer.hex()}


def of_recipient(recipient: AttestedRecipient | None) -> ConditionKeys:
    """Return the condition keys of the attested recipient, if there is one."""
    return {} if recipient is None else dict(recipient.conditions)


def of_alias(claims: Claims, key_id: str | None) -> ConditionKeys:
    """Return ``kms:RequestAlias`` if the request names the key by an alias."""
    if key_id is None or ALIAS not in key_id:
        return {}
    reference = any_reference(key_id, AccountId(claims.account), Region(claims.region))
    return {"kms:requestalias": reference.alias} if isinstance(reference, AliasNamed) else {}


def of_encryption_context(context: Mapping[str, str] | None, algorithm: str | None = None) -> ConditionKeys:
    """Return the condition keys of an encryption context; ValidationException if it is too long."""
    encryption_context(context)
    values: ConditionKeys = {"kms:encryptionalgorithm": algorithm or SYMMETRIC}
    if context:
        values["kms:encryptioncontextkeys"] = tuple(context)
        values |= values_by_key("kms:encryptioncontext:", context.items())
    return values


def of_tags(tags: Iterable[shapes.Tag]) -> ConditionKeys:
    """Return the condition keys of the tags in a request."""
    values = {tag.tag_key: tag.tag_value for tag in tags}
    return of_tag_keys(values) | values_by_key("aws:requesttag/", values.items())


def of_tag_keys(keys: Iterable[str]) -> ConditionKeys:
    """Return ``aws:TagKeys``; nothing if there are none."""
    names = tuple(keys)
    return {"aws:tagkeys": names} if names else {}


def no_conditions(_inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return no condition keys."""
    return {}


def of_use(inputs: ConditionInputs[shapes.EncryptRequest | shapes.DecryptRequest]) -> ConditionKeys:
    """Return the condition keys of Encrypt and Decrypt."""
    request = inputs.request
    values = of_encryption_context(request.encryption_context, request.encryption_algorithm)
    return values | of_alias(inputs.claims, request.key_id)


def of_data_key(
    inputs: ConditionInputs[shapes.GenerateDataKeyRequest | shapes.GenerateDataKeyWithoutPlaintextRequest],
) -> ConditionKeys:
    """Return the condition keys of generating a data key."""
    request = inputs.request
    return of_encryption_context(request.encryption_context) | of_alias(inputs.claims, request.key_id)


def of_data_key_pair(
    inputs: ConditionInputs[shapes.GenerateDataKeyPairRequest | shapes.GenerateDataKeyPairWithoutPlaintextRequest],
) -> ConditionKeys:
    """Return the condition keys of generating a data key pair."""
    request = inputs.request
    values = of_encryption_context(request.encryption_context) | of_alias(inputs.claims, request.key_id)
    return values | {"kms:datakeypairspec": request.key_pair_spec}


def of_signature(inputs: ConditionInputs[shapes.SignRequest | shapes.VerifyRequest]) -> ConditionKeys:
    """Return the condition keys of Sign and Verify."""
    request = inputs.request
    return of_alias(inputs.claims, request.key_id) | {
        "kms:signingalgorithm": request.signing_algorithm,
        "kms:messagetype": request.message_type or "RAW",
    }


def of_mac(inputs: ConditionInputs[shapes.GenerateMacRequest | shapes.VerifyMacRequest]) -> ConditionKeys:
    """Return the condition keys of GenerateMac and VerifyMac."""
    request = inputs.request
    return of_alias(inputs.claims, request.key_id) | {"kms:macalgorithm": request.mac_algorithm}


def of_agreement(inputs: ConditionInputs[shapes.DeriveSharedSecretRequest]) -> ConditionKeys:
    """Return the condition keys of DeriveSharedSecret."""
    request = inputs.request
    return of_alias(inputs.claims, request.key_id) | {"kms:keyagreementalgorithm": request.key_agreement_algorithm}


def of_encapsulation(inputs: ConditionInputs[shapes.EncapsulateRequest | shapes.DecapsulateRequest]) -> ConditionKeys:
    """Return the condition keys of Encapsulate and Decapsulate."""
    request = inputs.request
    return of_alias(inputs.claims, request.key_id) | {"kms:encapsulationalgorithm": request.encapsulation_algorithm}


def of_reencrypt(inputs: ConditionInputs[shapes.ReEncryptRequest]) -> ConditionKeys:
    """Return the condition keys of ReEncrypt on its source (index 0) or its destination."""
    request = inputs.request
    source, destination = inputs.keys
    same = {"kms:reencryptonsamekey": truth(source.metadata.arn == destination.metadata.arn)}
    if inputs.place == 0:
        values = of_encryption_context(request.source_encryption_context, request.source_encryption_algorithm)
        return values | of_alias(inputs.claims, request.source_key_id) | same
    values = of_encryption_context(request.destination_encryption_context, request.destination_encryption_algorithm)
    return values | of_alias(inputs.claims, request.destination_key_id) | same


def of_describe(inputs: ConditionInputs[shapes.DescribeKeyRequest | shapes.GetPublicKeyRequest]) -> ConditionKeys:
    """Return the condition keys of DescribeKey and GetPublicKey."""
    return of_alias(inputs.claims, inputs.request.key_id)


def of_creation(inputs: ConditionInputs[shapes.CreateKeyRequest]) -> ConditionKeys:
    """Return the condition keys of CreateKey."""
    request = inputs.request
    bypass = truth(request.bypass_policy_lockout_safety_check)
    return of_tags(request.tags or ()) | of_new_attributes(request) | {"kms:bypasspolicylockoutsafetycheck": bypass}


def of_replication(inputs: ConditionInputs[shapes.ReplicateKeyRequest]) -> ConditionKeys:
    """Return the condition keys of ReplicateKey in the primary's region."""
    return {"kms:replicaregion": inputs.request.replica_region}


def of_replica(inputs: ConditionInputs[shapes.CreateKeyRequest]) -> ConditionKeys:
    """Return the condition keys of CreateKey for the replica of a key."""
    return of_creation(inputs) | {"kms:multiregionkeytype": "REPLICA"}


def of_primary_region(inputs: ConditionInputs[shapes.UpdatePrimaryRegionRequest]) -> ConditionKeys:
    """Return the condition keys of UpdatePrimaryRegion."""
    return {"kms:primaryregion": inputs.request.primary_region}


def of_new_grant(inputs: ConditionInputs[shapes.CreateGrantRequest]) -> ConditionKeys:
    """Return the condition keys of CreateGrant."""
    request = inputs.request
    values: ConditionKeys = {"kms:grantoperations": tuple(request.operations)} | not_for_aws_service()
    if request.grantee_principal is not None:
        values["kms:granteeprincipal"] = request.grantee_principal
    if request.retiring_principal is not None:
        values["kms:retiringprincipal"] = request.retiring_principal
    constraint = constraint_of(request.constraints)
    if constraint is not None:
        values["kms:grantconstrainttype"] = f"EncryptionContext{constraint.kind}"
        values["kms:encryptioncontextkeys"] = tuple(constraint.pairs)
        values |= values_by_key("kms:encryptioncontext:", constraint.pairs.items())
    return values


def of_grants(_inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return the condition keys of ListGrants and RevokeGrant."""
    return not_for_aws_service()


def not_for_aws_service() -> ConditionKeys:
    """Return ``kms:GrantIsForAWSResource``, which is always false because no AWS service calls Keystead."""
    return {"kms:grantisforawsresource": truth(value=False)}


def of_policy_name(name: str | None = None) -> ConditionKeys:
    """Return ``kms:PolicyName``."""
    return {"kms:policyname": name or NAME}


def of_policy(inputs: ConditionInputs[shapes.GetKeyPolicyRequest]) -> ConditionKeys:
    """Return the condition keys of GetKeyPolicy."""
    return of_policy_name(inputs.request.policy_name)


def of_new_policy(inputs: ConditionInputs[shapes.PutKeyPolicyRequest]) -> ConditionKeys:
    """Return the condition keys of PutKeyPolicy."""
    request = inputs.request
    bypass = truth(request.bypass_policy_lockout_safety_check)
    return of_policy_name(request.policy_name) | {"kms:bypasspolicylockoutsafetycheck": bypass}


def of_deletion(inputs: ConditionInputs[shapes.ScheduleKeyDeletionRequest]) -> ConditionKeys:
    """Return the condition keys of ScheduleKeyDeletion."""
    window: ConditionKeys = {"kms:schedulekeydeletionpendingwindowindays": str(deletion_window(inputs.request))}
    return window | of_disabling(inputs)


def of_disabling(inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return ``kms:TrailingDaysWithoutKeyUsage``: whole days since the key's last use, or its creation if unused."""
    (key,) = inputs.keys
    idle = inputs.claims.issued - (key.metadata.used or key.metadata.created)
    return {"kms:trailingdayswithoutkeyusage": str(max(0, idle // DAY))}


def of_rotation(inputs: ConditionInputs[shapes.EnableKeyRotationRequest]) -> ConditionKeys:
    """Return the condition keys of EnableKeyRotation."""
    return {"kms:rotationperiodindays": str(rotation_period(inputs.request))}


def of_wrapping(inputs: ConditionInputs[shapes.GetParametersForImportRequest]) -> ConditionKeys:
    """Return the condition keys of GetParametersForImport."""
    request = inputs.request
    return {"kms:wrappingalgorithm": request.wrapping_algorithm, "kms:wrappingkeyspec": request.wrapping_key_spec}


def of_import(inputs: ConditionInputs[shapes.ImportKeyMaterialRequest]) -> ConditionKeys:
    """Return the condition keys of ImportKeyMaterial."""
    request = inputs.request
    values: ConditionKeys = {"kms:expirationmodel": expiration_model(request)}
    return values if request.valid_to is None else values | {"kms:validto": str(int(request.valid_to))}


def of_suspension(inputs: ConditionInputs[SuspendKeyRequest]) -> ConditionKeys:
    """Return ``keystead:PublicKeyDigest``, the digest of the public key in a SuspendKey request."""
    return {"keystead:publickeydigest": sha256(inputs.request.public_key).hex()}


def of_tagging(inputs: ConditionInputs[shapes.TagResourceRequest]) -> ConditionKeys:
    """Return the condition keys of TagResource."""
    return of_tags(inputs.request.tags)


def of_untagging(inputs: ConditionInputs[shapes.UntagResourceRequest]) -> ConditionKeys:
    """Return the condition keys of UntagResource."""
    return of_tag_keys(inputs.request.tag_keys)
