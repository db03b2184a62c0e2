"""The table of operations: one row for each, read by front ends, modules, tests and the reference pages."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from keystead.core.keys import states
from keystead.core.operations import conditions, key_stores, listing, placement, quotas, searching
from keystead.core.operations import required_permissions as authorization
from keystead.core.operations.access import aliases, domain, events, grants, permissions, policies, tags
from keystead.core.operations.conditions import ConditionsOf
from keystead.core.operations.context import OperationResult
from keystead.core.operations.lifecycle import (
    creation,
    designation,
    imports,
    key_material,
    last_usage,
    replication,
    rotation,
    shredding,
    suspension,
)
from keystead.core.operations.lifecycle import states as life_cycle
from keystead.core.operations.lookup import Keys, Token, Wanted
from keystead.core.operations.operation import Effect, Handler, LookupOf, Operation, OtherRegionPart, Repeated
from keystead.core.operations.references import any_reference, key_reference
from keystead.core.operations.required_permissions import on_key, without_resource
from keystead.core.operations.use import agreement, batches, data_keys, encryption, rekeying, signing
from keystead.core.protocols.aws_json import extension
from keystead.errors import ServiceError


def _no_key(_request: object, _account: object, _region: object) -> Keys:
    return Keys()


def _any_form(token: Token) -> LookupOf:
    return lambda request, account, region: Keys((Wanted(any_reference(request.key_id, account, region), token),))


def _key_only(token: Token) -> LookupOf:
    return lambda request, account, region: Keys((Wanted(key_reference(request.key_id, account, region), token),))


def _use(
    name: str,
    handler: Handler,
    of: ConditionsOf,
    quota: quotas.QuotaOf,
    needs: Token = "newest",
    repeated: Repeated | None = None,
) -> Operation:
    """Return the row of a cryptographic operation. ``needs`` selects the key tokens to load."""
    return Operation(
        name=name,
        lookup=_any_form(needs),
        permissions=on_key(name),
        conditions=of,
        handler=handler,
        effect="use",
        states=states.USE,
        cross_account=True,
        quota=quota,
        repeated=repeated,
    )


def _manage(name: str, handler: Handler, effect: Effect, refusals: states.Refusals, **more: Any) -> Operation:  # noqa: ANN401, fields of Operation
    """Return the row of an operation on one key of the caller's account, named by key id or ARN."""
    fields = {"lookup": _key_only("none")} | more
    return Operation(name=name, permissions=on_key(name), handler=handler, effect=effect, states=refusals, **fields)


def _on_key_stores(name: str, effect: Effect) -> Operation:
    """Return the row of an operation on custom key stores."""
    return Operation(
        name=name,
        lookup=_no_key,
        permissions=without_resource(name),
        handler=key_stores.manage_key_stores,
        effect=effect,
        states=None,
        rate=5.0,
    )


def _batch(name: str, operation: Operation, requests_of: batches.RequestsOf, **more: Any) -> Operation:  # noqa: ANN401, fields of Operation
    """Return the row of a batch operation, which runs ``operation`` for each of its items."""
    return Operation(
        name=name,
        lookup=batches.want_each(operation, requests_of),
        permissions=authorization.of_parts,
        handler=partial(batches.perform_batch, operation, requests_of),
        states=None,
        cross_account=True,
        quota=quotas.always(quotas.SYMMETRIC),
        size=lambda batch: len(batch.items),
        **{"effect": "use"} | more,
    )


_CREATE_KEY: Final = Operation(
    name="CreateKey",
    lookup=_no_key,
    permissions=authorization.of_create_key,
    conditions=conditions.of_creation,
    handler=creation.create_key,
    effect="change",
    states=None,
    rate=5.0,
    named_principals=policies.named_principals,
)
_CHECK_ALIAS: Final = Operation(
    name="CreateAlias",
    lookup=aliases.want_for_any,
    permissions=authorization.of_create_alias,
    handler=lambda *_: OperationResult(None),
    effect="change",
    states=states.CHANGE,
)
"""Checks only that the caller may create an alias, on behalf of another operation that stores it."""
_DECRYPT: Final = Operation(
    name="Decrypt",
    lookup=encryption.want_for_decrypt,
    permissions=on_key("Decrypt"),
    conditions=conditions.of_use,
    handler=encryption.decrypt,
    effect="use",
    states=states.USE,
    cross_account=True,
    quota=quotas.by_algorithm,
)
_ENCRYPT: Final = _use(
    "Encrypt", encryption.encrypt, conditions.of_use, quotas.by_algorithm, repeated=encryption.encryptor
)
_DESIGNATE: Final = _manage(
    "RotateKeyOnDemand", designation.designate, "change", states.USE, lookup=_any_form("newest"), cross_account=False
)
_GENERATE_DATA_KEY: Final = _use(
    "GenerateDataKey", data_keys.generate_data_key, conditions.of_data_key, quotas.always(quotas.SYMMETRIC)
)
_REKEY: Final = Operation(
    name="ReEncrypt",
    lookup=rekeying.want_keys,
    permissions=authorization.of_parts,
    handler=partial(
        rekeying.rekey,
        Operation(
            name="ReEncrypt",
            lookup=rekeying.want_for_release,
            permissions=rekeying.permissions_of_release,
            conditions=rekeying.conditions_of_release,
            handler=lambda *_: OperationResult(None),
            effect="use",
            states=states.USE,
            cross_account=True,
        ),
        Operation(
            name="ReEncrypt",
            lookup=encryption.want_for_reencrypt,
            permissions=authorization.of_reencrypt_to,
            conditions=conditions.of_reencrypt,
            handler=encryption.reencrypt,
            effect="use",
            states=states.USE,
            state_checked=(0, 1),
            cross_account=True,
        ),
        _CREATE_KEY,
        _CHECK_ALIAS,
    ),
    effect="change",
    states=None,
    cross_account=True,
)
"""The ReKey operation, without recording the key's use."""
_ROWS: Final = (
    _manage("CancelKeyDeletion", life_cycle.cancel_key_deletion, "change", states.CANCEL_DELETION, rate=5.0),
    _on_key_stores("ConnectCustomKeyStore", "change"),
    Operation(
        name="CreateAlias",
        lookup=aliases.want_for_create,
        permissions=authorization.of_create_alias,
        handler=aliases.create_alias,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
    ),
    _on_key_stores("CreateCustomKeyStore", "change"),
    _manage(
        "CreateGrant",
        grants.create_grant,
        "change",
        states.only("Enabled", "Unavailable", "Updating"),
        rate=50.0,
        conditions=conditions.of_new_grant,
        named_principals=grants.named_principals,
        cross_account=True,
    ),
    _CREATE_KEY,
    _use("Decapsulate", agreement.decapsulate, conditions.of_encapsulation, quotas.always(quotas.ML_KEM)),
    _DECRYPT,
    Operation(
        name="DeleteAlias",
        lookup=aliases.want_for_delete,
        permissions=authorization.of_delete_alias,
        handler=aliases.delete_alias,
        effect="change",
        states=states.ANY,
        rate=15.0,
    ),
    _on_key_stores("DeleteCustomKeyStore", "change"),
    _manage(
        "DeleteImportedKeyMaterial",
        imports.delete_imported_key_material,
        "change",
        states.only("Enabled", "Disabled", "PendingDeletion", "PendingReplicaDeletion", "PendingImport", "Unavailable"),
        rate=15.0,
    ),
    _use("DeriveSharedSecret", agreement.derive_shared_secret, conditions.of_agreement, quotas.always(quotas.ECC)),
    _on_key_stores("DescribeCustomKeyStores", "reading"),
    Operation(
        name="DescribeKey",
        lookup=_any_form("none"),
        permissions=on_key("DescribeKey"),
        conditions=conditions.of_describe,
        handler=life_cycle.describe_key,
        effect="reading",
        states=states.ANY,
        rate=2_000.0,
        cross_account=True,
    ),
    _manage(
        "DisableKey", life_cycle.disable_key, "change", states.SWITCH, rate=5.0, conditions=conditions.of_disabling
    ),
    _manage("DisableKeyRotation", rotation.disable_key_rotation, "change", states.ROTATION, rate=5.0),
    _on_key_stores("DisconnectCustomKeyStore", "change"),
    _manage("EnableKey", life_cycle.enable_key, "change", states.SWITCH, rate=5.0),
    _manage(
        "EnableKeyRotation",
        rotation.enable_key_rotation,
        "change",
        states.ROTATION,
        rate=15.0,
        conditions=conditions.of_rotation,
    ),
    _use("Encapsulate", agreement.encapsulate, conditions.of_encapsulation, quotas.always(quotas.ML_KEM), "none"),
    _ENCRYPT,
    _GENERATE_DATA_KEY,
    _use("GenerateDataKeyPair", data_keys.generate_data_key_pair, conditions.of_data_key_pair, quotas.by_key_pair_spec),
    _use(
        "GenerateDataKeyPairWithoutPlaintext",
        data_keys.generate_data_key_pair_without_plaintext,
        conditions.of_data_key_pair,
        quotas.by_key_pair_spec,
    ),
    _use(
        "GenerateDataKeyWithoutPlaintext",
        data_keys.generate_data_key_without_plaintext,
        conditions.of_data_key,
        quotas.always(quotas.SYMMETRIC),
    ),
    _use("GenerateMac", signing.generate_mac, conditions.of_mac, quotas.always(quotas.SYMMETRIC)),
    Operation(
        name="GenerateRandom",
        lookup=_no_key,
        permissions=without_resource("GenerateRandom"),
        handler=data_keys.generate_random,
        effect="use",
        states=None,
        quota=quotas.always(quotas.SYMMETRIC),
    ),
    _manage("GetKeyLastUsage", last_usage.get_key_last_usage, "reading", states.ANY, rate=5.0),
    _manage(
        "GetKeyPolicy",
        policies.get_key_policy,
        "reading",
        states.ANY,
        rate=1_000.0,
        conditions=conditions.of_policy,
        rename_principals=policies.rename_principals,
    ),
    _manage(
        "GetKeyRotationStatus",
        rotation.get_key_rotation_status,
        "reading",
        states.ANY,
        rate=1_000.0,
        cross_account=True,
    ),
    _manage(
        "GetParametersForImport",
        imports.get_parameters_for_import,
        "reading",
        states.only("Enabled", "Disabled", "PendingImport", "Unavailable"),
        rate=1.0,
        conditions=conditions.of_wrapping,
    ),
    Operation(
        name="GetPublicKey",
        lookup=_any_form("none"),
        permissions=on_key("GetPublicKey"),
        conditions=conditions.of_describe,
        handler=signing.get_public_key,
        effect="reading",
        states=states.only("Enabled", "PendingImport", "Unavailable", "Updating"),
        rate=2_000.0,
        cross_account=True,
    ),
    _manage(
        "ImportKeyMaterial",
        imports.import_key_material,
        "change",
        states.only("Enabled", "Disabled", "PendingImport", "Unavailable", "Updating"),
        rate=15.0,
        conditions=conditions.of_import,
    ),
    Operation(
        name=extension.CHECK_PERMISSIONS,
        lookup=_any_form("none"),
        permissions=authorization.of_parts,
        handler=permissions.check_permissions,
        effect="reading",
        states=states.ANY,
        rate=50.0,
    ),
    Operation(
        name=extension.CONFIRM_HANDOVER,
        lookup=_key_only("all"),
        permissions=authorization.of_suspend_key,
        handler=suspension.confirm_handover,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
    ),
    Operation(
        name=extension.CREATE_KEY,
        lookup=designation.want_named,
        permissions=authorization.of_parts,
        handler=partial(designation.create_named, _CREATE_KEY, _CHECK_ALIAS, _DESIGNATE),
        effect="change",
        states=None,
        quota=quotas.always(quotas.CREATE_KEY),
        named_principals=policies.named_principals,
        creates_named_key=True,
    ),
    _batch(extension.DECRYPT_BATCH, _DECRYPT, batches.decrypt_requests),
    Operation(
        name=extension.DELETE_SHREDDING_RULE,
        lookup=_key_only("none"),
        permissions=authorization.of_delete_shredding_rule,
        handler=shredding.delete_shredding_rule,
        effect="change",
        states=states.ANY,
        rate=5.0,
    ),
    Operation(
        name=extension.DESCRIBE_DOMAIN,
        lookup=_no_key,
        permissions=authorization.of_describe_domain,
        handler=domain.permit_description,
        effect="reading",
        states=None,
        rate=2.0,
        is_permit=True,
    ),
    Operation(
        name=extension.DESCRIBE_PLACEMENT,
        lookup=_no_key,
        permissions=without_resource("ListKeys"),
        handler=placement.describe_placement,
        effect="reading",
        states=None,
        rate=5.0,
    ),
    Operation(
        name=extension.DESCRIBE_SHREDDING,
        lookup=_key_only("all"),
        permissions=on_key("DescribeKey"),
        handler=shredding.describe_shredding,
        effect="reading",
        states=states.ANY,
        rate=5.0,
        allows_shredded_keys=True,
    ),
    Operation(
        name=extension.DESCRIBE_SUSPENSION,
        lookup=_key_only("none"),
        permissions=on_key("DescribeKey"),
        handler=suspension.describe_suspension,
        effect="reading",
        states=states.ANY,
        rate=5.0,
    ),
    Operation(
        name=extension.ENCRYPT,
        lookup=designation.want_for_encrypt,
        permissions=authorization.of_parts,
        handler=partial(designation.encrypt_under, _ENCRYPT, _DESIGNATE),
        first_action="kms:Encrypt",
        effect="change",
        states=None,
        cross_account=True,
        quota=quotas.always(quotas.SYMMETRIC),
    ),
    _batch(extension.ENCRYPT_BATCH, _ENCRYPT, batches.encrypt_requests),
    Operation(
        name=extension.END_KEY_MATERIAL,
        lookup=_key_only("none"),
        permissions=authorization.of_shred_key,
        handler=key_material.end_key_material,
        effect="change",
        states=states.ANY,
        rate=5.0,
    ),
    _batch(extension.GENERATE_DATA_KEY_BATCH, _GENERATE_DATA_KEY, batches.data_key_requests),
    Operation(
        name=extension.HAND_OVER_KEY,
        lookup=_key_only("all"),
        permissions=authorization.of_suspend_key,
        handler=suspension.hand_over_key,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
    ),
    Operation(
        name=extension.LIST_KEY_MATERIALS,
        lookup=_key_only("none"),
        permissions=on_key("ListKeyRotations"),
        handler=key_material.list_key_materials,
        effect="reading",
        states=states.ANY,
        rate=100.0,
    ),
    Operation(
        name=extension.LOOKUP_EVENTS,
        lookup=_no_key,
        permissions=authorization.of_lookup_events,
        handler=events.permit_lookup,
        effect="reading",
        states=None,
        rate=2.0,
        is_permit=True,
    ),
    Operation(
        name=extension.PUT_SHREDDING_RULE,
        lookup=_key_only("none"),
        permissions=authorization.of_shred_key,
        handler=shredding.put_shredding_rule,
        effect="change",
        states=states.ANY,
        rate=5.0,
    ),
    Operation(
        name=extension.REKEY,
        lookup=rekeying.want_keys,
        permissions=authorization.of_parts,
        handler=partial(rekeying.rekey_one, _REKEY),
        effect="change",
        states=None,
        cross_account=True,
        quota=quotas.always(quotas.SYMMETRIC),
        creates_named_key=True,
    ),
    _batch(extension.REKEY_BATCH, _REKEY, batches.rekey_requests, effect="change", creates_named_key=True),
    Operation(
        name=extension.REINSTATE_KEY,
        lookup=_key_only("all"),
        permissions=authorization.of_reinstate_key,
        handler=suspension.reinstate_key,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
    ),
    Operation(
        name=extension.SEARCH_KEYS,
        lookup=searching.want_matching,
        permissions=authorization.of_search_keys,
        handler=searching.search_keys,
        effect="reading",
        states=None,
        rate=100.0,
    ),
    Operation(
        name=extension.SHRED_KEY,
        lookup=_key_only("none"),
        permissions=authorization.of_shred_key,
        handler=shredding.shred_key,
        effect="change",
        states=states.ANY,
        rate=5.0,
        allows_shredded_keys=True,
    ),
    Operation(
        name=extension.SUSPEND_KEY,
        lookup=_key_only("all"),
        permissions=authorization.of_suspend_key,
        conditions=conditions.of_suspension,
        handler=suspension.suspend_key,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
    ),
    Operation(
        name="ListAliases",
        lookup=listing.want_aliases,
        permissions=without_resource("ListAliases"),
        handler=listing.list_aliases,
        effect="reading",
        states=states.ANY,
        rate=500.0,
        state_checked=(),  # an alias may point to no key
    ),
    _manage(
        "ListGrants",
        grants.list_grants,
        "reading",
        states.ANY,
        rate=100.0,
        conditions=conditions.of_grants,
        named_principals=grants.named_principals,
        rename_principals=grants.rename_principals,
        cross_account=True,
    ),
    _manage("ListKeyPolicies", policies.list_key_policies, "reading", states.ANY, rate=100.0),
    _manage("ListKeyRotations", rotation.list_key_rotations, "reading", states.ANY, rate=100.0),
    Operation(
        name="ListKeys",
        lookup=listing.want_keys,
        permissions=without_resource("ListKeys"),
        handler=listing.list_keys,
        effect="reading",
        states=None,
        rate=500.0,
    ),
    _manage("ListResourceTags", tags.list_resource_tags, "reading", states.ANY, rate=2_000.0),
    Operation(
        name="ListRetirableGrants",
        lookup=listing.want_retirable,
        permissions=listing.of_list_retirable,
        handler=listing.list_retirable_grants,
        effect="reading",
        states=None,
        rate=100.0,
        named_principals=grants.named_principals,
        rename_principals=grants.rename_principals,
        cross_account=True,
    ),
    _manage(
        "PutKeyPolicy",
        policies.put_key_policy,
        "change",
        states.ANY,
        rate=15.0,
        conditions=conditions.of_new_policy,
        named_principals=policies.named_principals,
    ),
    Operation(
        name="ReEncrypt",
        lookup=encryption.want_for_reencrypt,
        permissions=authorization.of_reencrypt,
        conditions=conditions.of_reencrypt,
        handler=encryption.reencrypt,
        effect="use",
        states=states.USE,
        state_checked=(0, 1),
        cross_account=True,
        quota=quotas.by_algorithm,
    ),
    Operation(
        name="ReplicateKey",
        lookup=_key_only("all"),
        permissions=on_key("ReplicateKey"),
        conditions=conditions.of_replication,
        handler=replication.offer_replica,
        effect="change",
        states=states.only("Enabled", "Creating"),  # only replicas are ever being created; the handler rejects them
        rate=5.0,
        named_principals=policies.named_principals,
        other_region=OtherRegionPart(
            lambda request: str(request.replica_region),
            Operation(
                name="ReplicateKey",
                lookup=replication.want_former,
                permissions=authorization.of_parts,
                handler=partial(
                    replication.make_replica,
                    replace(_CREATE_KEY, conditions=conditions.of_replica, handler=lambda *_: OperationResult(None)),
                ),
                effect="change",
                states=None,
                quota=quotas.always(quotas.CREATE_KEY),
            ),
        ),
    ),
    Operation(
        name="RetireGrant",
        lookup=grants.want_for_retire,
        permissions=authorization.of_retire_grant,
        handler=grants.retire_grant,
        effect="change",
        states=states.ANY,
        rate=50.0,
        cross_account=True,
    ),
    _manage(
        "RevokeGrant",
        grants.revoke_grant,
        "change",
        states.ANY,
        rate=50.0,
        conditions=conditions.of_grants,
        cross_account=True,
    ),
    _manage(
        "RotateKeyOnDemand", rotation.rotate_key_on_demand, "change", states.USE, rate=5.0, lookup=_key_only("pending")
    ),
    _manage(
        "ScheduleKeyDeletion",
        life_cycle.schedule_key_deletion,
        "change",
        states.SCHEDULE_DELETION,
        rate=15.0,
        conditions=conditions.of_deletion,
    ),
    _use("Sign", signing.sign, conditions.of_signature, quotas.by_algorithm),
    _manage("TagResource", tags.tag_resource, "change", states.CHANGE, rate=10.0, conditions=conditions.of_tagging),
    _manage(
        "UntagResource", tags.untag_resource, "change", states.CHANGE, rate=5.0, conditions=conditions.of_untagging
    ),
    Operation(
        name="UpdateAlias",
        lookup=aliases.want_for_update,
        permissions=authorization.of_update_alias,
        handler=aliases.update_alias,
        effect="change",
        states=states.CHANGE,
        rate=5.0,
        state_checked=(1,),
    ),
    _on_key_stores("UpdateCustomKeyStore", "change"),
    _manage("UpdateKeyDescription", life_cycle.update_key_description, "change", states.CHANGE, rate=5.0),
    _manage(
        "UpdatePrimaryRegion",
        replication.update_primary_region,
        "change",
        states.USE,
        rate=5.0,
        conditions=conditions.of_primary_region,
        other_region=OtherRegionPart(
            lambda request: str(request.primary_region),
            _manage(
                "UpdatePrimaryRegion",
                replication.agree_to_be_primary,
                "change",
                states.USE,
                lookup=replication.want_related,
                conditions=conditions.of_primary_region,
            ),
        ),
    ),
    _use("Verify", signing.verify, conditions.of_signature, quotas.by_algorithm, "none"),
    _use("VerifyMac", signing.verify_mac, conditions.of_mac, quotas.always(quotas.SYMMETRIC)),
)

OPERATIONS: Final[Mapping[str, Operation]] = MappingProxyType({row.name: row for row in _ROWS})
"""Every operation, by name."""
QUOTAS: Final[Mapping[str, float]] = MappingProxyType(
    {**quotas.SHARED, **{row.name: row.rate for row in _ROWS if row.rate is not None}}
)
"""The requests per second that one account may make in one region, by the name of the quota."""


def find_operation(name: str) -> Operation:
    """Return the row of an operation; raises ServiceError with UnknownOperationException if there is none."""
    operation = OPERATIONS.get(name)
    if operation is None:
        raise ServiceError("UnknownOperationException")
    return operation
