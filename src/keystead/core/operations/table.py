"""The table of operations: one row for each, read by front ends, modules, tests and the reference pages."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from keystead.core.keys import states
from keystead.core.operations import conditions, key_stores, kmip, listing, placement, quotas, searching, tagged_keys
from keystead.core.operations import required_permissions as authorization
from keystead.core.operations.access import aliases, domain, events, grants, permissions, policies, tags
from keystead.core.operations.conditions import ConditionBuilder
from keystead.core.operations.context import OperationResult
from keystead.core.operations.lifecycle import (
    creation,
    imports,
    key_material,
    last_usage,
    named_material,
    replication,
    rotation,
    shredding,
    suspension,
)
from keystead.core.operations.lifecycle import states as life_cycle
from keystead.core.operations.lookup import KeyLookup, LookupOfRequiredKeys, TokenSelector
from keystead.core.operations.operation import (
    BatchHandlerFactory,
    CrossRegionStep,
    Handler,
    LookupPlanner,
    Operation,
    OperationEffect,
)
from keystead.core.operations.references import parse_key_id_reference, parse_key_reference
from keystead.core.operations.required_permissions import require_permission_on_key, require_permission_without_resource
from keystead.core.operations.use import agreement, batches, data_keys, encryption, rekeying, signing
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json import kmip as kmip_shapes
from keystead.core.protocols.aws_json.model import GET_RESOURCES_OPERATION
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region


def _build_empty_key_lookup(_request: object, _account: object, _region: object) -> LookupOfRequiredKeys:
    return LookupOfRequiredKeys()


def _look_up_by_id_or_alias(token: TokenSelector) -> LookupPlanner:
    return lambda request, account, region: LookupOfRequiredKeys(
        (KeyLookup(parse_key_reference(request.key_id, account, region), token),)
    )


def _look_up_key_if_given(
    request: extension.CheckPermissionsRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    references = [] if request.key_id is None else [parse_key_reference(request.key_id, account, region)]
    return LookupOfRequiredKeys(tuple(KeyLookup(reference, "none") for reference in references))


def _look_up_by_id(token: TokenSelector) -> LookupPlanner:
    return lambda request, account, region: LookupOfRequiredKeys(
        (KeyLookup(parse_key_id_reference(request.key_id, account, region), token),)
    )


def _define_crypto_operation(
    name: str,
    handler: Handler,
    condition_keys: ConditionBuilder,
    quota: quotas.QuotaSelector,
    versions_to_load: TokenSelector = "newest",
    repeated: BatchHandlerFactory | None = None,
) -> Operation:
    """Define a cryptographic operation for the table of operations.

    ``versions_to_load`` selects the key versions whose encrypted material the operation needs.
    """
    return Operation(
        name=name,
        lookup=_look_up_by_id_or_alias(versions_to_load),
        permissions=require_permission_on_key(name),
        conditions=condition_keys,
        handler=handler,
        effect="use",
        states=states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
        cross_account=True,
        quota=quota,
        repeated=repeated,
    )


def _define_management_operation(
    name: str,
    handler: Handler,
    effect: OperationEffect,
    refusals: states.RejectingStates,
    **overrides: Any,  # noqa: ANN401, fields of Operation
) -> Operation:
    """Define an operation on one key of the caller's account, identified by key ID or ARN."""
    fields: dict[str, Any] = {"lookup": _look_up_by_id("none")} | overrides
    return Operation(
        name=name,
        permissions=require_permission_on_key(name),
        handler=handler,
        effect=effect,
        states=refusals,
        **fields,
    )


def _define_key_store_operation(name: str, effect: OperationEffect) -> Operation:
    """Define an operation that manages custom key stores."""
    return Operation(
        name=name,
        lookup=_build_empty_key_lookup,
        permissions=require_permission_without_resource(name),
        handler=key_stores.forward_to_key_store_service,
        effect=effect,
        states=None,
        rate=5.0,
    )


def _define_batch_operation(
    name: str,
    operation: Operation,
    requests_of: batches.ItemRequestBuilder,
    **overrides: Any,  # noqa: ANN401, fields of Operation
) -> Operation:
    """Define a batch operation, which runs ``operation`` for each of its items."""
    fields: dict[str, Any] = {"effect": "use"} | overrides
    return Operation(
        name=name,
        lookup=batches.make_key_selector_for_batch(operation, requests_of),
        permissions=authorization.get_composite_permissions,
        handler=partial(batches.perform_batch, operation, requests_of),
        states=None,
        cross_account=True,
        quota=quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
        size=lambda batch: len(batch.items),
        **fields,
    )


def _define_kmip_operation(
    name: str,
    permission: str,
    handler: Handler,
    effect: OperationEffect,
    refusals: states.RejectingStates,
    **overrides: Any,  # noqa: ANN401, fields of Operation
) -> Operation:
    """Define an operation on one of the caller's KMIP objects, authorized by a ``kms:`` action on the object's key."""
    fields: dict[str, Any] = {"lookup": _look_up_by_id("newest")} | overrides
    return Operation(
        name=name,
        permissions=require_permission_on_key(permission),
        handler=handler,
        effect=effect,
        states=refusals,
        needs_own_kmip_object=True,
        quota=quotas.select_fixed_quota(
            quotas.KMIP_CHANGES_QUOTA if effect == "change" else quotas.KMIP_REQUESTS_QUOTA
        ),
        **fields,
    )


_CREATE_KEY_OPERATION: Final = Operation(
    name="CreateKey",
    lookup=_build_empty_key_lookup,
    permissions=authorization.get_create_key_permissions,
    conditions=conditions.get_create_key_conditions,
    handler=creation.create_key,
    effect="change",
    states=None,
    rate=5.0,
    named_principals=policies.find_named_principals,
)
_PERMISSION_CHECK_FOR_NEW_ALIAS: Final = Operation(
    name="CreateAlias",
    lookup=aliases.identify_target_key_of_alias,
    permissions=authorization.get_create_alias_permissions,
    handler=lambda *_: OperationResult(None),
    effect="change",
    states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
)
"""Checks only that the caller may create an alias, on behalf of another operation that stores it."""
_DECRYPT_OPERATION: Final = Operation(
    name="Decrypt",
    lookup=encryption.identify_keys_needed_by_decrypt,
    permissions=require_permission_on_key("Decrypt"),
    conditions=conditions.get_encrypt_decrypt_conditions,
    handler=encryption.decrypt,
    effect="use",
    states=states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
    cross_account=True,
    quota=quotas.select_quota_by_algorithm,
)
_ENCRYPT_OPERATION: Final = _define_crypto_operation(
    "Encrypt",
    encryption.encrypt,
    conditions.get_encrypt_decrypt_conditions,
    quotas.select_quota_by_algorithm,
    repeated=encryption.make_encrypt_handler,
)
_ADD_KEY_VERSION_OPERATION: Final = _define_management_operation(
    "RotateKeyOnDemand",
    named_material.add_key_version,
    "change",
    states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
    lookup=_look_up_by_id_or_alias("newest"),
    cross_account=False,
)
_GENERATE_DATA_KEY_OPERATION: Final = _define_crypto_operation(
    "GenerateDataKey",
    data_keys.generate_data_key,
    conditions.get_data_key_conditions,
    quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
)
_REKEY_OPERATION: Final = Operation(
    name="ReEncrypt",
    lookup=rekeying.identify_keys_needed_by_rekey,
    permissions=authorization.get_composite_permissions,
    handler=partial(
        rekeying.rekey,
        Operation(
            name="ReEncrypt",
            lookup=rekeying.identify_key_for_permission_check,
            permissions=rekeying.get_permissions_needed_on_source_key,
            conditions=rekeying.get_condition_keys_for_source_key,
            handler=lambda *_: OperationResult(None),
            effect="use",
            states=states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
            cross_account=True,
        ),
        Operation(
            name="ReEncrypt",
            lookup=encryption.identify_keys_needed_by_reencrypt,
            permissions=authorization.get_reencrypt_to_permissions,
            conditions=conditions.get_reencrypt_conditions,
            handler=encryption.reencrypt,
            effect="use",
            states=states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
            state_checked=(0, 1),
            cross_account=True,
        ),
        _CREATE_KEY_OPERATION,
        _PERMISSION_CHECK_FOR_NEW_ALIAS,
    ),
    effect="change",
    states=None,
    cross_account=True,
)
"""The ReKey operation, without recording the key's use."""
_OPERATION_DEFINITIONS: Final = (
    _define_management_operation(
        "CancelKeyDeletion",
        life_cycle.cancel_key_deletion,
        "change",
        states.KEY_STATE_RULE_FOR_CANCELLING_DELETION,
        takes_consent=True,
        rate=5.0,
    ),
    _define_key_store_operation("ConnectCustomKeyStore", "change"),
    Operation(
        name="CreateAlias",
        lookup=aliases.identify_target_of_new_alias,
        permissions=authorization.get_create_alias_permissions,
        handler=aliases.create_alias,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    _define_key_store_operation("CreateCustomKeyStore", "change"),
    _define_management_operation(
        "CreateGrant",
        grants.create_grant,
        "change",
        states.allow_only_in_states("Enabled", "Unavailable", "Updating"),
        rate=50.0,
        conditions=conditions.get_create_grant_conditions,
        named_principals=grants.find_named_principals,
        cross_account=True,
    ),
    _CREATE_KEY_OPERATION,
    _define_crypto_operation(
        "Decapsulate",
        agreement.decapsulate,
        conditions.get_encapsulation_conditions,
        quotas.select_fixed_quota(quotas.ML_KEM_QUOTA),
    ),
    _DECRYPT_OPERATION,
    Operation(
        name="DeleteAlias",
        lookup=aliases.identify_target_of_deleted_alias,
        permissions=authorization.get_delete_alias_permissions,
        handler=aliases.delete_alias,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=15.0,
    ),
    _define_key_store_operation("DeleteCustomKeyStore", "change"),
    _define_management_operation(
        "DeleteImportedKeyMaterial",
        imports.delete_imported_key_material,
        "change",
        states.allow_only_in_states(
            "Enabled", "Disabled", "PendingDeletion", "PendingReplicaDeletion", "PendingImport", "Unavailable"
        ),
        rate=15.0,
    ),
    _define_crypto_operation(
        "DeriveSharedSecret",
        agreement.derive_shared_secret,
        conditions.get_key_agreement_conditions,
        quotas.select_fixed_quota(quotas.ECC_QUOTA),
    ),
    _define_key_store_operation("DescribeCustomKeyStores", "reading"),
    Operation(
        name="DescribeKey",
        lookup=_look_up_by_id_or_alias("none"),
        permissions=require_permission_on_key("DescribeKey"),
        conditions=conditions.get_describe_key_conditions,
        handler=life_cycle.describe_key,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=2_000.0,
        cross_account=True,
    ),
    _define_management_operation(
        "DisableKey",
        life_cycle.disable_key,
        "change",
        states.KEY_STATE_RULE_FOR_ENABLING_OR_DISABLING,
        rate=5.0,
        conditions=conditions.get_condition_key_for_days_unused,
    ),
    _define_management_operation(
        "DisableKeyRotation", rotation.disable_key_rotation, "change", states.KEY_STATE_RULE_FOR_ROTATION, rate=5.0
    ),
    _define_key_store_operation("DisconnectCustomKeyStore", "change"),
    _define_management_operation(
        "EnableKey", life_cycle.enable_key, "change", states.KEY_STATE_RULE_FOR_ENABLING_OR_DISABLING, rate=5.0
    ),
    _define_management_operation(
        "EnableKeyRotation",
        rotation.enable_key_rotation,
        "change",
        states.KEY_STATE_RULE_FOR_ROTATION,
        rate=15.0,
        conditions=conditions.get_rotation_conditions,
    ),
    _define_crypto_operation(
        "Encapsulate",
        agreement.encapsulate,
        conditions.get_encapsulation_conditions,
        quotas.select_fixed_quota(quotas.ML_KEM_QUOTA),
        "none",
    ),
    _ENCRYPT_OPERATION,
    _GENERATE_DATA_KEY_OPERATION,
    _define_crypto_operation(
        "GenerateDataKeyPair",
        data_keys.generate_data_key_pair,
        conditions.get_data_key_pair_conditions,
        quotas.select_quota_by_key_pair_spec,
    ),
    _define_crypto_operation(
        "GenerateDataKeyPairWithoutPlaintext",
        data_keys.generate_data_key_pair_without_plaintext,
        conditions.get_data_key_pair_conditions,
        quotas.select_quota_by_key_pair_spec,
    ),
    _define_crypto_operation(
        "GenerateDataKeyWithoutPlaintext",
        data_keys.generate_data_key_without_plaintext,
        conditions.get_data_key_conditions,
        quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
    ),
    _define_crypto_operation(
        "GenerateMac",
        signing.generate_mac,
        conditions.get_mac_conditions,
        quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
    ),
    Operation(
        name="GenerateRandom",
        lookup=_build_empty_key_lookup,
        permissions=require_permission_without_resource("GenerateRandom"),
        handler=data_keys.generate_random,
        effect="use",
        states=None,
        quota=quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
    ),
    _define_management_operation(
        "GetKeyLastUsage", last_usage.get_key_last_usage, "reading", states.ALLOWED_IN_EVERY_KEY_STATE, rate=5.0
    ),
    _define_management_operation(
        "GetKeyPolicy",
        policies.get_key_policy,
        "reading",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=1_000.0,
        conditions=conditions.get_conditions_for_get_key_policy,
        rename_principals=policies.map_policy_principals,
    ),
    _define_management_operation(
        "GetKeyRotationStatus",
        rotation.get_key_rotation_status,
        "reading",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=1_000.0,
        cross_account=True,
    ),
    _define_management_operation(
        "GetParametersForImport",
        imports.get_parameters_for_import,
        "reading",
        states.allow_only_in_states("Enabled", "Disabled", "PendingImport", "Unavailable"),
        rate=1.0,
        conditions=conditions.get_condition_keys_for_wrapping_key,
    ),
    Operation(
        name="GetPublicKey",
        lookup=_look_up_by_id_or_alias("none"),
        permissions=require_permission_on_key("GetPublicKey"),
        conditions=conditions.get_describe_key_conditions,
        handler=signing.get_public_key,
        effect="reading",
        states=states.allow_only_in_states("Enabled", "PendingImport", "Unavailable", "Updating"),
        rate=2_000.0,
        cross_account=True,
    ),
    _define_management_operation(
        "ImportKeyMaterial",
        imports.import_key_material,
        "change",
        states.allow_only_in_states("Enabled", "Disabled", "PendingImport", "Unavailable", "Updating"),
        rate=15.0,
        conditions=conditions.get_import_conditions,
    ),
    Operation(
        name=extension.CHECK_PERMISSIONS_OPERATION,
        lookup=_look_up_key_if_given,
        permissions=authorization.get_composite_permissions,
        handler=permissions.check_permissions,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=50.0,
    ),
    Operation(
        name=extension.CONFIRM_HANDOVER_OPERATION,
        lookup=_look_up_by_id("all"),
        permissions=authorization.get_suspend_key_permissions,
        handler=suspension.confirm_owner_has_key_material,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    Operation(
        name=extension.COUNT_EVENTS_OPERATION,
        lookup=_build_empty_key_lookup,
        permissions=authorization.get_lookup_events_permissions,
        handler=events.authorize_audit_count_query,
        effect="reading",
        states=None,
        rate=2.0,
        is_permit=True,
    ),
    Operation(
        name=extension.CREATE_KEY_OPERATION,
        lookup=named_material.identify_existing_key_by_alias,
        permissions=authorization.get_composite_permissions,
        handler=partial(
            named_material.create_key_or_add_version,
            named_material.CreationSteps(_CREATE_KEY_OPERATION, _PERMISSION_CHECK_FOR_NEW_ALIAS),
            named_material.CreationSteps(
                replace(_CREATE_KEY_OPERATION, permissions=authorization.get_permissions_to_create_own_key),
                replace(_PERMISSION_CHECK_FOR_NEW_ALIAS, permissions=authorization.get_permissions_to_name_own_key),
            ),
            _ADD_KEY_VERSION_OPERATION,
        ),
        effect="change",
        states=None,
        quota=quotas.select_fixed_quota(quotas.CREATE_KEY_QUOTA),
        named_principals=policies.find_named_principals,
        creates_named_key=True,
    ),
    Operation(
        name=kmip_shapes.CREATE_KMIP_OBJECTS_OPERATION,
        lookup=_build_empty_key_lookup,
        permissions=kmip.get_permissions_for_object_creation,
        conditions=kmip.get_conditions_for_object_creation,
        handler=kmip.create_objects,
        effect="change",
        states=None,
        quota=quotas.select_fixed_quota(quotas.KMIP_CHANGES_QUOTA),
    ),
    _define_batch_operation(extension.DECRYPT_BATCH_OPERATION, _DECRYPT_OPERATION, batches.build_decrypt_requests),
    Operation(
        name=extension.DELETE_SHREDDING_RULE_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=authorization.get_delete_shredding_rule_permissions,
        handler=shredding.delete_shredding_rule,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
    ),
    Operation(
        name=extension.DESCRIBE_DOMAIN_OPERATION,
        lookup=_build_empty_key_lookup,
        permissions=authorization.get_describe_domain_permissions,
        handler=domain.authorize_describe_domain,
        effect="reading",
        states=None,
        rate=2.0,
        is_permit=True,
    ),
    _define_kmip_operation(
        kmip_shapes.DESCRIBE_KMIP_OBJECT_OPERATION,
        "DescribeKey",
        kmip.describe_object,
        "reading",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        lookup=kmip.identify_key_of_kmip_object,
    ),
    Operation(
        name=extension.DESCRIBE_PLACEMENT_OPERATION,
        lookup=_build_empty_key_lookup,
        permissions=require_permission_without_resource("ListKeys"),
        handler=placement.describe_where_keys_are_kept,
        effect="reading",
        states=None,
        rate=5.0,
    ),
    Operation(
        name=extension.DESCRIBE_SHREDDING_OPERATION,
        lookup=_look_up_by_id_or_alias("all"),
        permissions=require_permission_on_key("DescribeKey"),
        conditions=conditions.get_describe_key_conditions,
        handler=shredding.describe_shredding,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
        allows_shredded_keys=True,
    ),
    Operation(
        name=extension.DESCRIBE_SUSPENSION_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=require_permission_on_key("DescribeKey"),
        handler=suspension.describe_suspension,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
    ),
    _define_kmip_operation(
        kmip_shapes.DESTROY_KMIP_OBJECT_OPERATION,
        "ScheduleKeyDeletion",
        kmip.destroy_object,
        "change",
        states.KEY_STATE_RULE_FOR_SCHEDULING_DELETION,
        conditions=kmip.get_conditions_for_object_destruction,
    ),
    Operation(
        name=extension.ENCRYPT_OPERATION,
        lookup=named_material.identify_encryption_key,
        permissions=authorization.get_composite_permissions,
        handler=partial(named_material.encrypt_with_chosen_key_version, _ENCRYPT_OPERATION, _ADD_KEY_VERSION_OPERATION),
        first_action="kms:Encrypt",
        effect="change",
        states=None,
        cross_account=True,
        quota=quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
    ),
    _define_batch_operation(extension.ENCRYPT_BATCH_OPERATION, _ENCRYPT_OPERATION, batches.build_encrypt_requests),
    Operation(
        name=extension.END_KEY_MATERIAL_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=authorization.get_shred_key_permissions,
        handler=key_material.end_key_material,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
    ),
    _define_batch_operation(
        extension.GENERATE_DATA_KEY_BATCH_OPERATION, _GENERATE_DATA_KEY_OPERATION, batches.build_data_key_requests
    ),
    _define_kmip_operation(
        kmip_shapes.GET_KMIP_OBJECT_OPERATION, "Decrypt", kmip.get_object, "use", states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY
    ),
    Operation(
        name=extension.HAND_OVER_KEY_OPERATION,
        lookup=_look_up_by_id("all"),
        permissions=authorization.get_suspend_key_permissions,
        handler=suspension.hand_over_key_to_owner,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    Operation(
        name=extension.LIST_KEY_MATERIALS_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=require_permission_on_key("ListKeyRotations"),
        handler=key_material.list_key_materials,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=100.0,
    ),
    Operation(
        name=kmip_shapes.LIST_KMIP_OBJECTS_OPERATION,
        lookup=kmip.select_page_of_kmip_objects,
        permissions=require_permission_without_resource("ListKeys"),
        handler=kmip.list_objects,
        effect="reading",
        states=None,
        quota=quotas.select_fixed_quota(quotas.KMIP_REQUESTS_QUOTA),
    ),
    Operation(
        name=extension.LOOKUP_EVENTS_OPERATION,
        lookup=_build_empty_key_lookup,
        permissions=authorization.get_lookup_events_permissions,
        handler=events.authorize_audit_lookup_query,
        effect="reading",
        states=None,
        rate=2.0,
        is_permit=True,
    ),
    Operation(
        name=extension.PUT_SHREDDING_RULE_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=authorization.get_shred_key_permissions,
        handler=shredding.put_shredding_rule,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
    ),
    Operation(
        name=extension.REKEY_OPERATION,
        lookup=rekeying.identify_keys_needed_by_rekey,
        permissions=authorization.get_composite_permissions,
        handler=partial(rekeying.rekey_and_record_last_use, _REKEY_OPERATION),
        effect="change",
        states=None,
        cross_account=True,
        quota=quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
        creates_named_key=True,
    ),
    _define_batch_operation(
        extension.REKEY_BATCH_OPERATION,
        _REKEY_OPERATION,
        batches.build_rekey_requests,
        effect="change",
        creates_named_key=True,
    ),
    Operation(
        name=extension.REINSTATE_KEY_OPERATION,
        lookup=_look_up_by_id("all"),
        permissions=authorization.get_reinstate_key_permissions,
        handler=suspension.reinstate_key,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    Operation(
        name=extension.SEARCH_KEYS_OPERATION,
        lookup=searching.select_page_of_keys_to_search,
        permissions=authorization.get_search_keys_permissions,
        handler=searching.search_keys,
        effect="reading",
        states=None,
        rate=100.0,
    ),
    Operation(
        name=extension.SHRED_KEY_OPERATION,
        lookup=_look_up_by_id("none"),
        permissions=authorization.get_shred_key_permissions,
        handler=shredding.shred_key,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=5.0,
        allows_shredded_keys=True,
    ),
    Operation(
        name=extension.SUSPEND_KEY_OPERATION,
        lookup=_look_up_by_id("all"),
        permissions=authorization.get_suspend_key_permissions,
        conditions=conditions.get_suspend_key_conditions,
        handler=suspension.suspend_key,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    _define_kmip_operation(
        kmip_shapes.UPDATE_KMIP_OBJECT_OPERATION,
        "TagResource",
        kmip.update_object,
        "change",
        states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
    ),
    Operation(
        name="ListAliases",
        lookup=listing.select_page_of_aliases,
        permissions=require_permission_without_resource("ListAliases"),
        handler=listing.list_aliases,
        effect="reading",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=500.0,
        state_checked=(),  # an alias may point to no key
    ),
    _define_management_operation(
        "ListGrants",
        grants.list_grants,
        "reading",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=100.0,
        conditions=conditions.get_grant_management_conditions,
        named_principals=grants.find_named_principals,
        rename_principals=grants.rename_principals_in_grants,
        cross_account=True,
    ),
    _define_management_operation(
        "ListKeyPolicies", policies.list_key_policies, "reading", states.ALLOWED_IN_EVERY_KEY_STATE, rate=100.0
    ),
    _define_management_operation(
        "ListKeyRotations", rotation.list_key_rotations, "reading", states.ALLOWED_IN_EVERY_KEY_STATE, rate=100.0
    ),
    Operation(
        name="ListKeys",
        lookup=listing.select_page_of_keys,
        permissions=require_permission_without_resource("ListKeys"),
        handler=listing.list_keys,
        effect="reading",
        states=None,
        rate=500.0,
    ),
    _define_management_operation(
        "ListResourceTags", tags.list_resource_tags, "reading", states.ALLOWED_IN_EVERY_KEY_STATE, rate=2_000.0
    ),
    Operation(
        name="ListRetirableGrants",
        lookup=listing.select_keys_with_retirable_grants,
        permissions=listing.get_permissions_for_retirable_grants,
        handler=listing.list_retirable_grants,
        effect="reading",
        states=None,
        rate=100.0,
        named_principals=grants.find_named_principals,
        rename_principals=grants.rename_principals_in_grants,
        cross_account=True,
    ),
    _define_management_operation(
        "PutKeyPolicy",
        policies.put_key_policy,
        "change",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=15.0,
        conditions=conditions.get_conditions_for_put_key_policy,
        named_principals=policies.find_named_principals,
    ),
    Operation(
        name="ReEncrypt",
        lookup=encryption.identify_keys_needed_by_reencrypt,
        permissions=authorization.get_reencrypt_permissions,
        conditions=conditions.get_reencrypt_conditions,
        handler=encryption.reencrypt,
        effect="use",
        states=states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
        state_checked=(0, 1),
        cross_account=True,
        quota=quotas.select_quota_by_algorithm,
    ),
    Operation(
        name="ReplicateKey",
        lookup=_look_up_by_id("all"),
        permissions=require_permission_on_key("ReplicateKey"),
        conditions=conditions.get_replicate_key_conditions,
        handler=replication.start_key_replication,
        effect="change",
        # Only replicas are ever being created; the handler rejects them.
        states=states.allow_only_in_states("Enabled", "Creating"),
        rate=5.0,
        named_principals=policies.find_named_principals,
        other_region=CrossRegionStep(
            lambda request: str(request.replica_region),
            Operation(
                name="ReplicateKey",
                lookup=replication.identify_replica_to_replace,
                permissions=authorization.get_composite_permissions,
                handler=partial(
                    replication.make_replica,
                    replace(
                        _CREATE_KEY_OPERATION,
                        conditions=conditions.get_condition_keys_for_new_replica,
                        handler=lambda *_: OperationResult(None),
                    ),
                ),
                effect="change",
                states=None,
                quota=quotas.select_fixed_quota(quotas.CREATE_KEY_QUOTA),
            ),
        ),
    ),
    Operation(
        name="RetireGrant",
        lookup=grants.identify_key_of_grant_to_retire,
        permissions=authorization.get_retire_grant_permissions,
        handler=grants.retire_grant,
        effect="change",
        states=states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=50.0,
        cross_account=True,
    ),
    _define_management_operation(
        "RevokeGrant",
        grants.revoke_grant,
        "change",
        states.ALLOWED_IN_EVERY_KEY_STATE,
        rate=50.0,
        conditions=conditions.get_grant_management_conditions,
        cross_account=True,
    ),
    _define_management_operation(
        "RotateKeyOnDemand",
        rotation.rotate_key_on_demand,
        "change",
        states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
        rate=5.0,
        lookup=_look_up_by_id("pending"),
    ),
    _define_management_operation(
        "ScheduleKeyDeletion",
        life_cycle.schedule_key_deletion,
        "change",
        states.KEY_STATE_RULE_FOR_SCHEDULING_DELETION,
        rate=15.0,
        conditions=conditions.get_schedule_deletion_conditions,
    ),
    _define_crypto_operation(
        "Sign", signing.sign, conditions.get_sign_verify_conditions, quotas.select_quota_by_algorithm
    ),
    _define_management_operation(
        "TagResource",
        tags.tag_resource,
        "change",
        states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=10.0,
        conditions=conditions.get_conditions_for_tag_resource,
    ),
    Operation(
        name=GET_RESOURCES_OPERATION,
        lookup=tagged_keys.select_page_of_tagged_keys,
        permissions=authorization.get_tagged_keys_permissions,
        handler=tagged_keys.get_resources,
        effect="reading",
        states=None,
        quota=quotas.select_fixed_quota(extension.SEARCH_KEYS_OPERATION),
    ),
    _define_management_operation(
        "UntagResource",
        tags.untag_resource,
        "change",
        states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
        conditions=conditions.get_conditions_for_untag_resource,
    ),
    Operation(
        name="UpdateAlias",
        lookup=aliases.identify_old_and_new_alias_targets,
        permissions=authorization.get_update_alias_permissions,
        handler=aliases.update_alias,
        effect="change",
        states=states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
        state_checked=(1,),
    ),
    _define_key_store_operation("UpdateCustomKeyStore", "change"),
    _define_management_operation(
        "UpdateKeyDescription",
        life_cycle.update_key_description,
        "change",
        states.KEY_STATE_RULE_FOR_METADATA_UPDATES,
        rate=5.0,
    ),
    _define_management_operation(
        "UpdatePrimaryRegion",
        replication.update_primary_region,
        "change",
        states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
        rate=5.0,
        conditions=conditions.get_primary_region_conditions,
        other_region=CrossRegionStep(
            lambda request: str(request.primary_region),
            _define_management_operation(
                "UpdatePrimaryRegion",
                replication.accept_promotion_to_primary,
                "change",
                states.KEY_STATE_RULE_FOR_CRYPTOGRAPHY,
                lookup=replication.identify_replica_to_promote,
                conditions=conditions.get_primary_region_conditions,
            ),
        ),
    ),
    _define_crypto_operation(
        "Verify", signing.verify, conditions.get_sign_verify_conditions, quotas.select_quota_by_algorithm, "none"
    ),
    _define_crypto_operation(
        "VerifyMac",
        signing.verify_mac,
        conditions.get_mac_conditions,
        quotas.select_fixed_quota(quotas.SYMMETRIC_QUOTA),
    ),
)

OPERATIONS: Final[Mapping[str, Operation]] = MappingProxyType({row.name: row for row in _OPERATION_DEFINITIONS})
"""Every operation, by name."""
REQUEST_QUOTAS: Final[Mapping[str, float]] = MappingProxyType(
    {**quotas.SHARED_QUOTA_RATES, **{row.name: row.rate for row in _OPERATION_DEFINITIONS if row.rate is not None}}
)
"""The requests per second that one account may make in one region, by the name of the quota."""


def find_operation(name: str) -> Operation:
    """Look up an operation by name; raises ServiceError with UnknownOperationException if there is none."""
    operation = OPERATIONS.get(name)
    if operation is None:
        raise ServiceError("UnknownOperationException")
    return operation


UNDELETE_KEY_ACTION: Final = "Keystead.UndeleteKey"
"""The name of an undeletion in audit trails. It has no row, because only a quorum can request it."""
OPERATIONS_THAT_NEED_CONFIRMATION: Final = frozenset(
    (UNDELETE_KEY_ACTION, *(name for name, operation in OPERATIONS.items() if operation.mutates))
).difference({extension.ENCRYPT_OPERATION, extension.REKEY_OPERATION, extension.REKEY_BATCH_OPERATION})
"""The changes that a front end or the coordinator must confirm to the audit trail.

The exceptions can create a key, but their result has left the module either way. A front end must not disown a use.
"""
