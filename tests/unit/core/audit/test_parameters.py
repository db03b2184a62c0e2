"""The parameters of a change are recorded within a size limit, and without secrets."""

import json

import pytest

from keystead.core.audit.accounts import AccountHashChainTracker
from keystead.core.audit.blocks import AuditRecord, RecordBlock, encode_audited_claims
from keystead.core.audit.parameters import MAX_PARAMETER_BYTES, RECORDED_MEMBERS, decode_parameters, encode_parameters
from keystead.core.operations.table import OPERATIONS, OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.core.protocols.aws_json.decoding import decode_request
from tests.simulators.audit_trails import ROOT_CLAIMS


def record(operation, **members):
    encoded = encode_parameters(decode_request(operation, json.dumps(members).encode()))
    assert len(encoded.encode()) <= MAX_PARAMETER_BYTES
    return decode_parameters(encoded)


def test_every_member_of_a_change_is_recorded_or_left_out_on_purpose():
    changes = [operation for name, operation in OPERATIONS.items() if name in OPERATIONS_THAT_NEED_CONFIRMATION]
    members = {member for operation in changes for member in operation.request.__struct_fields__}
    assert members ^ RECORDED_MEMBERS == {
        *("key_store_password", "xks_proxy_authentication_credential", "grant_token", "grant_tokens"),
        *("import_token", "encrypted_key_material", "lock_key", "private_key", "public_key"),
        *("sealed_key", "sealed_key_digest", "objects", "owner", "revision", "attributes", "names"),
        *("trust_anchor_certificate", "xks_proxy_uri_path"),
        *("xks_proxy_vpc_endpoint_service_name", "xks_proxy_vpc_endpoint_service_owner"),
    }


def test_names_are_those_of_cloudtrail_and_the_callers_own_are_unchanged():
    tags = record("TagResource", KeyId="k", Tags=[{"TagKey": "Team", "TagValue": "Red"}])
    assert tags == {"keyId": "k", "tags": [{"tagKey": "Team", "tagValue": "Red"}]}
    grant = record("CreateGrant", KeyId="k", Operations=[], Constraints={"EncryptionContextEquals": {"A_b": "c"}})
    assert grant["constraints"] == {"encryptionContextEquals": {"A_b": "c"}}


def test_padding_hides_neither_the_grantee_nor_the_operations():
    assert record(
        "CreateGrant",
        KeyId="k",
        GranteePrincipal="eve",
        Operations=["Encrypt"] * 500 + ["Decrypt"],
        Constraints={"EncryptionContextSubset": {"a": "ü" * 2000}},
        GrantTokens=["secret"],
    ) == {"keyId": "k", "granteePrincipal": "eve", "operations": ["Encrypt", "Decrypt"], "omitted": ["constraints"]}


@pytest.mark.parametrize("text", ["", "[]", "{", '{"a":' * 2000], ids=len)
def test_malformed_parameters_are_ignored(text):
    assert decode_parameters(text) == {}


def test_a_large_frame_of_changes_stores_their_parameters_once():
    claims = tuple(encode_audited_claims(ROOT_CLAIMS, f"{number:4000}") for number in range(300))
    records = tuple(AuditRecord(bytes(16), number, (), (), "") for number in range(300))
    block = AccountHashChainTracker(2, {}).build_block(RecordBlock(0, claims, (), records))
    assert sum(map(len, block.accounts)) < 1.1 * sum(map(len, claims))
