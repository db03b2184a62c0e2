"""Uses are counted by hour, account, key, operation and acting service."""

from msgspec.structs import replace

from keystead.core.audit.blocks import AuditRecord
from keystead.core.audit.reading import AuditEntry
from keystead.core.audit.usage import HOUR_MS, KeyUsageDimensions, count_usage
from keystead.core.protocols.aws_json.extension import ENCRYPT_BATCH_OPERATION
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY
from keystead.identifiers import ModuleId
from tests.simulators.audit_trails import ACCOUNT, KEY_ARN, OTHER_KEY_ARN, ROOT_CLAIMS

SERVICE = "s3.eu-central-1.amazonaws.com"
VIA_SERVICE_CLAIMS = replace(ROOT_CLAIMS, context={VIA_SERVICE_CONDITION_KEY: SERVICE}, action="Decrypt")


def make_entry(time, standing=ROOT_CLAIMS, keys=(KEY_ARN,), contexts=({},), code=""):
    """Return a use at this time."""
    return AuditEntry(1, time, ModuleId(bytes(16)), standing, keys, AuditRecord(bytes(16), 0, (0,), contexts, code))


def test_identity_changes_do_not_count_as_key_usage():
    """They are in trails, too."""
    assert count_usage([make_entry(1, replace(ROOT_CLAIMS, action="iam:CreateUser"), keys=("register",))]) == {}


def test_key_usage_is_grouped_by_common_fields():
    """Those through a service apart from the caller's own, and each hour by itself."""
    found = count_usage(
        [
            make_entry(5),
            make_entry(HOUR_MS - 1, code="DisabledException"),
            make_entry(HOUR_MS),
            make_entry(6, VIA_SERVICE_CLAIMS),
            make_entry(7, keys=(KEY_ARN, OTHER_KEY_ARN)),
            make_entry(8, keys=()),
        ]
    )
    assert {group: (counts.uses, counts.failed) for group, counts in found.items()} == {
        KeyUsageDimensions(0, ACCOUNT, KEY_ARN, "", "Encrypt"): (3, 1),
        KeyUsageDimensions(HOUR_MS, ACCOUNT, KEY_ARN, "", "Encrypt"): (1, 0),
        KeyUsageDimensions(0, ACCOUNT, KEY_ARN, SERVICE, "Decrypt"): (1, 0),
        KeyUsageDimensions(0, ACCOUNT, OTHER_KEY_ARN, "", "Encrypt"): (1, 0),
        KeyUsageDimensions(0, ACCOUNT, "", "", "Encrypt"): (1, 0),
    }


def test_each_item_of_a_batch_is_a_use():
    """And fails by itself."""
    code = "AccessDeniedException (items 2, 3); InvalidCiphertextException (items 12)"
    found = count_usage(
        [make_entry(1, replace(ROOT_CLAIMS, action=ENCRYPT_BATCH_OPERATION), contexts=({},) * 20, code=code)]
    )
    assert [(counts.uses, counts.failed) for counts in found.values()] == [(20, 3)]
