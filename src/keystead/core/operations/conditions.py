"""The condition keys of AWS KMS that policies can test (AWS KMS Developer Guide, "Condition keys for AWS KMS").

Names of condition keys ignore case and are lower case here. Booleans are ``true`` and ``false``, numbers decimal.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias

from msgspec import Struct

from keystead.core.domain.state import DomainState
from keystead.core.keys.attachments import decode_aliases, decode_tags
from keystead.core.keys.metadata import DAY_MS, KeyMetadata
from keystead.core.keys.record import ALIASES_ATTACHMENT, TAGS_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.core.operations.grant_constraints import parse_grant_constraint
from keystead.core.operations.lifecycle.imports import get_expiration_model
from keystead.core.operations.lifecycle.rotation import get_rotation_period
from keystead.core.operations.lifecycle.states import get_pending_window_days
from keystead.core.operations.preconditions import validate_encryption_context
from keystead.core.operations.recipients import AttestedRecipient
from keystead.core.operations.references import ALIAS_PREFIX, AliasReference, parse_key_reference
from keystead.core.policy.condition_keys import ConditionValue, group_by_condition_key
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.key_policy import DEFAULT_POLICY_NAME
from keystead.core.policy.known_keys import OMITTED_PARAMETER_ENTRY
from keystead.core.policy.signers import CONDITION_KEY_FOR_REQUEST_SIGNER
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.extension import SuspendKeyRequest
from keystead.core.protocols.proof import Claims
from keystead.core.protocols.sigv4.client_signature import VerifiedSignature
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256

ConditionKeys: TypeAlias = dict[str, ConditionValue]


class ConditionInputs[Request](Struct, frozen=True, gc=False):
    """The inputs from which an operation's own condition keys are computed."""

    claims: Claims
    request: Request
    keys: tuple[VerifiedKeyRecord, ...]
    """All keys that the request needs."""
    key_index: int | None
    """The index of the key that the permission is for; None if it is not for a key."""


ConditionBuilder: TypeAlias = Callable[[ConditionInputs[Any]], ConditionKeys]
"""Returns an operation's own condition keys."""


def format_boolean(value: bool | None) -> str:  # noqa: FBT001, the value itself
    """Format a boolean for a condition; None is false."""
    return "true" if value else "false"


def _build_parameter_conditions(key: str, value: str, *, sent: object) -> ConditionKeys:
    """Return the condition key of an optional parameter. If ``sent`` is None, ``value`` is its default."""
    return {key: value, OMITTED_PARAMETER_ENTRY: key if sent is None else ()}


def _build_bypass_conditions(request: shapes.CreateKeyRequest | shapes.PutKeyPolicyRequest) -> ConditionKeys:
    bypass = request.bypass_policy_lockout_safety_check
    return _build_parameter_conditions("kms:bypasspolicylockoutsafetycheck", format_boolean(bypass), sent=bypass)


def _build_attribute_conditions(spec: str, usage: str, origin: str, multi_region: str) -> ConditionKeys:
    """Return the condition keys for these attributes. ``multi_region`` is PRIMARY, REPLICA or empty."""
    values: ConditionKeys = {
        "kms:keyspec": spec,
        "kms:keyusage": usage,
        "kms:customermasterkeyspec": spec,
        "kms:customermasterkeyusage": usage,
        "kms:keyorigin": origin,
        "kms:multiregion": format_boolean(bool(multi_region)),
    }
    return values | {"kms:multiregionkeytype": multi_region} if multi_region else values


def get_key_attribute_conditions(metadata: KeyMetadata) -> ConditionKeys:
    """Return the condition keys for a key's spec, usage, origin and multi-Region type."""
    multi_region_type = "" if metadata.multi_region is None else "REPLICA" if metadata.is_replica else "PRIMARY"
    return _build_attribute_conditions(metadata.spec, metadata.usage, metadata.origin, multi_region_type)


def get_new_key_attribute_conditions(request: shapes.CreateKeyRequest) -> ConditionKeys:
    """Return the attribute condition keys of the key that a CreateKey request would create."""
    spec = request.key_spec or request.customer_master_key_spec or SYMMETRIC_DEFAULT
    usage, origin = request.key_usage or "ENCRYPT_DECRYPT", request.origin or "AWS_KMS"
    return _build_attribute_conditions(spec, usage, origin, "PRIMARY" if request.multi_region else "")


def get_key_conditions(key: VerifiedKeyRecord | None) -> ConditionKeys:
    """Return the condition keys that describe the key: its account, attributes, KMIP client, aliases and tags."""
    if key is None:
        return {}
    metadata = key.metadata
    values = {"aws:resourceaccount": metadata.account} | get_key_attribute_conditions(metadata)
    if metadata.kmip is not None:
        values["keystead:kmipclient"] = metadata.kmip.owner
    if metadata.aliases:
        values["kms:resourcealiases"] = tuple(
            alias.name for alias in decode_aliases(key.get_attachment(ALIASES_ATTACHMENT))
        )
    return values | group_by_condition_key(
        "aws:resourcetag/", ((tag.key, tag.value) for tag in decode_tags(key.get_attachment(TAGS_ATTACHMENT)))
    )


def get_module_and_operator_conditions(domain: DomainState) -> ConditionKeys:
    """Return the values of the condition keys ``keystead:ModuleAttributes`` and ``keystead:OperatorAttributes``.

    They list the attributes, such as ``place=frankfurt``, that the domain requires of its security modules and of its
    operators, respectively. Policies treat an empty list like a missing condition key.
    """
    placement = domain.placement
    return {
        "keystead:moduleattributes": placement.required_of_modules,
        "keystead:operatorattributes": placement.required_of_operators,
    }


def get_signer_conditions(signed: VerifiedSignature | None) -> ConditionKeys:
    """Return the condition key ``keystead:SignedWith``: the digest of the public key that signed the request.

    The result is empty unless the module has verified the client's signature itself.
    """
    return {} if signed is None else {CONDITION_KEY_FOR_REQUEST_SIGNER: signed.signer.hex()}


def get_recipient_conditions(recipient: AttestedRecipient | None) -> ConditionKeys:
    """Return the condition keys of the attested recipient, if there is one."""
    return {} if recipient is None else dict(recipient.conditions)


def get_request_alias_conditions(claims: Claims, key_id: str | None) -> ConditionKeys:
    """Return ``kms:RequestAlias`` if the request names the key by an alias."""
    if key_id is None or ALIAS_PREFIX not in key_id:
        return {}
    reference = parse_key_reference(key_id, AccountId(claims.account), Region(claims.region))
    return {"kms:requestalias": reference.alias} if isinstance(reference, AliasReference) else {}


def get_encryption_context_conditions(context: Mapping[str, str] | None, algorithm: str | None = None) -> ConditionKeys:
    """Return the condition keys of an encryption context; ValidationException if it is too long."""
    validate_encryption_context(context)
    values: ConditionKeys = {"kms:encryptionalgorithm": algorithm or SYMMETRIC_DEFAULT}
    if context:
        values["kms:encryptioncontextkeys"] = tuple(context)
        values |= group_by_condition_key("kms:encryptioncontext:", context.items())
    return values


def get_request_tag_conditions(tags: Iterable[shapes.Tag]) -> ConditionKeys:
    """Return the condition keys of the tags in a request."""
    values = {tag.tag_key: tag.tag_value for tag in tags}
    return get_tag_key_conditions(values) | group_by_condition_key("aws:requesttag/", values.items())


def get_tag_key_conditions(keys: Iterable[str]) -> ConditionKeys:
    """Return the condition key ``aws:TagKeys``; empty if the request has no tag keys."""
    names = tuple(keys)
    return {"aws:tagkeys": names} if names else {}


def get_empty_conditions(_inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return an empty result, for operations that have no condition keys of their own."""
    return {}


def get_encrypt_decrypt_conditions(
    inputs: ConditionInputs[shapes.EncryptRequest | shapes.DecryptRequest],
) -> ConditionKeys:
    """Return the condition keys of Encrypt and Decrypt."""
    request = inputs.request
    values = get_encryption_context_conditions(request.encryption_context, request.encryption_algorithm)
    return values | get_request_alias_conditions(inputs.claims, request.key_id)


def get_data_key_conditions(
    inputs: ConditionInputs[shapes.GenerateDataKeyRequest | shapes.GenerateDataKeyWithoutPlaintextRequest],
) -> ConditionKeys:
    """Return the condition keys of the GenerateDataKey operations."""
    request = inputs.request
    return get_encryption_context_conditions(request.encryption_context) | get_request_alias_conditions(
        inputs.claims, request.key_id
    )


def get_data_key_pair_conditions(
    inputs: ConditionInputs[shapes.GenerateDataKeyPairRequest | shapes.GenerateDataKeyPairWithoutPlaintextRequest],
) -> ConditionKeys:
    """Return the condition keys of the GenerateDataKeyPair operations."""
    request = inputs.request
    values = get_encryption_context_conditions(request.encryption_context) | get_request_alias_conditions(
        inputs.claims, request.key_id
    )
    return values | {"kms:datakeypairspec": request.key_pair_spec}


def get_sign_verify_conditions(inputs: ConditionInputs[shapes.SignRequest | shapes.VerifyRequest]) -> ConditionKeys:
    """Return the condition keys of Sign and Verify."""
    request = inputs.request
    return get_request_alias_conditions(inputs.claims, request.key_id) | {
        "kms:signingalgorithm": request.signing_algorithm,
        **_build_parameter_conditions("kms:messagetype", request.message_type or "RAW", sent=request.message_type),
    }


def get_mac_conditions(inputs: ConditionInputs[shapes.GenerateMacRequest | shapes.VerifyMacRequest]) -> ConditionKeys:
    """Return the condition keys of GenerateMac and VerifyMac."""
    request = inputs.request
    return get_request_alias_conditions(inputs.claims, request.key_id) | {"kms:macalgorithm": request.mac_algorithm}


def get_key_agreement_conditions(inputs: ConditionInputs[shapes.DeriveSharedSecretRequest]) -> ConditionKeys:
    """Return the condition keys of DeriveSharedSecret."""
    request = inputs.request
    return get_request_alias_conditions(inputs.claims, request.key_id) | {
        "kms:keyagreementalgorithm": request.key_agreement_algorithm
    }


def get_encapsulation_conditions(
    inputs: ConditionInputs[shapes.EncapsulateRequest | shapes.DecapsulateRequest],
) -> ConditionKeys:
    """Return the condition keys of Encapsulate and Decapsulate."""
    request = inputs.request
    return get_request_alias_conditions(inputs.claims, request.key_id) | {
        "kms:encapsulationalgorithm": request.encapsulation_algorithm
    }


def get_reencrypt_conditions(inputs: ConditionInputs[shapes.ReEncryptRequest]) -> ConditionKeys:
    """Return the condition keys of ReEncrypt on its source (index 0) or its destination."""
    request = inputs.request
    source, destination = inputs.keys
    same = {"kms:reencryptonsamekey": format_boolean(source.metadata.arn == destination.metadata.arn)}
    if inputs.key_index == 0:
        values = get_encryption_context_conditions(
            request.source_encryption_context, request.source_encryption_algorithm
        )
        return values | get_request_alias_conditions(inputs.claims, request.source_key_id) | same
    values = get_encryption_context_conditions(
        request.destination_encryption_context, request.destination_encryption_algorithm
    )
    return values | get_request_alias_conditions(inputs.claims, request.destination_key_id) | same


def get_describe_key_conditions(
    inputs: ConditionInputs[shapes.DescribeKeyRequest | shapes.GetPublicKeyRequest],
) -> ConditionKeys:
    """Return the condition keys of DescribeKey and GetPublicKey."""
    return get_request_alias_conditions(inputs.claims, inputs.request.key_id)


def get_create_key_conditions(inputs: ConditionInputs[shapes.CreateKeyRequest]) -> ConditionKeys:
    """Return the condition keys of CreateKey."""
    request = inputs.request
    return (
        get_request_tag_conditions(request.tags or ())
        | get_new_key_attribute_conditions(request)
        | _build_bypass_conditions(request)
    )


def get_replicate_key_conditions(inputs: ConditionInputs[shapes.ReplicateKeyRequest]) -> ConditionKeys:
    """Return the condition keys of ReplicateKey in the primary's region."""
    return {"kms:replicaregion": inputs.request.replica_region}


def get_condition_keys_for_new_replica(inputs: ConditionInputs[shapes.CreateKeyRequest]) -> ConditionKeys:
    """Return the condition keys for the kms:CreateKey permission that is needed to create a replica key."""
    return get_create_key_conditions(inputs) | {"kms:multiregionkeytype": "REPLICA"}


def get_primary_region_conditions(inputs: ConditionInputs[shapes.UpdatePrimaryRegionRequest]) -> ConditionKeys:
    """Return the condition keys of UpdatePrimaryRegion."""
    return {"kms:primaryregion": inputs.request.primary_region}


def get_create_grant_conditions(inputs: ConditionInputs[shapes.CreateGrantRequest]) -> ConditionKeys:
    """Return the condition keys of CreateGrant."""
    request = inputs.request
    values: ConditionKeys = {"kms:grantoperations": tuple(request.operations)} | get_aws_resource_condition_for_grant()
    if request.grantee_principal is not None:
        values["kms:granteeprincipal"] = request.grantee_principal
    if request.retiring_principal is not None:
        values["kms:retiringprincipal"] = request.retiring_principal
    constraint = parse_grant_constraint(request.constraints)
    if constraint is not None:
        values["kms:grantconstrainttype"] = f"EncryptionContext{constraint.kind}"
        values["kms:encryptioncontextkeys"] = tuple(constraint.pairs)
        values |= group_by_condition_key("kms:encryptioncontext:", constraint.pairs.items())
    return values


def get_grant_management_conditions(_inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return the condition keys, with their values, that policies can test in ListGrants and RevokeGrant."""
    return get_aws_resource_condition_for_grant()


def get_aws_resource_condition_for_grant() -> ConditionKeys:
    """Return ``kms:GrantIsForAWSResource``, which is always false because no AWS service calls Keystead."""
    return {"kms:grantisforawsresource": format_boolean(value=False)}


def get_policy_name_conditions(name: str | None = None) -> ConditionKeys:
    """Return the condition key ``kms:PolicyName``, set to ``name`` or else to the default policy name."""
    return {"kms:policyname": name or DEFAULT_POLICY_NAME}


def get_conditions_for_get_key_policy(inputs: ConditionInputs[shapes.GetKeyPolicyRequest]) -> ConditionKeys:
    """Return the condition keys of GetKeyPolicy."""
    return get_policy_name_conditions(inputs.request.policy_name)


def get_conditions_for_put_key_policy(inputs: ConditionInputs[shapes.PutKeyPolicyRequest]) -> ConditionKeys:
    """Return the condition keys of PutKeyPolicy."""
    request = inputs.request
    return get_policy_name_conditions(request.policy_name) | _build_bypass_conditions(request)


def get_schedule_deletion_conditions(inputs: ConditionInputs[shapes.ScheduleKeyDeletionRequest]) -> ConditionKeys:
    """Return the condition keys of ScheduleKeyDeletion."""
    days = str(get_pending_window_days(inputs.request))
    sent = inputs.request.pending_window_in_days
    window = _build_parameter_conditions("kms:schedulekeydeletionpendingwindowindays", days, sent=sent)
    return window | get_condition_key_for_days_unused(inputs)


def get_condition_key_for_days_unused(inputs: ConditionInputs[Any]) -> ConditionKeys:
    """Return ``kms:TrailingDaysWithoutKeyUsage``: whole days since the key's last use, or its creation if unused."""
    (key,) = inputs.keys
    return _build_days_unused_condition(key, inputs.claims)


def get_conditions_of_aws_equivalent(action: str, key: VerifiedKeyRecord | None, claims: Claims) -> ConditionKeys:
    """Return the condition keys that a Deny of the AWS action with the same effect as this action can test."""
    equivalent = get_aws_equivalent(action)
    values: ConditionKeys = {**equivalent.conditions}
    if key is not None and "kms:ScheduleKeyDeletion" in equivalent.actions:
        values |= _build_days_unused_condition(key, claims)
    return values


def _build_days_unused_condition(key: VerifiedKeyRecord, claims: Claims) -> ConditionKeys:
    idle = claims.issued - (key.metadata.used or key.metadata.created)
    return {"kms:trailingdayswithoutkeyusage": str(max(0, idle // DAY_MS))}


def get_rotation_conditions(inputs: ConditionInputs[shapes.EnableKeyRotationRequest]) -> ConditionKeys:
    """Return the condition keys of EnableKeyRotation."""
    days = str(get_rotation_period(inputs.request))
    return _build_parameter_conditions("kms:rotationperiodindays", days, sent=inputs.request.rotation_period_in_days)


def get_condition_keys_for_wrapping_key(inputs: ConditionInputs[shapes.GetParametersForImportRequest]) -> ConditionKeys:
    """Return the condition keys of GetParametersForImport."""
    request = inputs.request
    return {"kms:wrappingalgorithm": request.wrapping_algorithm, "kms:wrappingkeyspec": request.wrapping_key_spec}


def get_import_conditions(inputs: ConditionInputs[shapes.ImportKeyMaterialRequest]) -> ConditionKeys:
    """Return the condition keys of ImportKeyMaterial."""
    request = inputs.request
    model = get_expiration_model(request)
    values = _build_parameter_conditions("kms:expirationmodel", model, sent=request.expiration_model)
    return values if request.valid_to is None else values | {"kms:validto": str(int(request.valid_to))}


def get_suspend_key_conditions(inputs: ConditionInputs[SuspendKeyRequest]) -> ConditionKeys:
    """Return ``keystead:PublicKeyDigest``, the digest of the public key in a SuspendKey request."""
    return {"keystead:publickeydigest": sha256(inputs.request.public_key).hex()}


def get_conditions_for_tag_resource(inputs: ConditionInputs[shapes.TagResourceRequest]) -> ConditionKeys:
    """Return the condition keys of TagResource."""
    return get_request_tag_conditions(inputs.request.tags)


def get_conditions_for_untag_resource(inputs: ConditionInputs[shapes.UntagResourceRequest]) -> ConditionKeys:
    """Return the condition keys of UntagResource."""
    return get_tag_key_conditions(inputs.request.tag_keys)
