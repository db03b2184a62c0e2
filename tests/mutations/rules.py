"""What counts as a security check. The rules go by names, so they also find checks that are added later."""

import re

from keystead import errors

# Every call of such a function is a check, and so is every condition under which it raises an error.
VERIFYING_FUNCTION = re.compile(r"_?(verify|authorize|authenticate)(_\w+)?")

# Most of these only validate input. They are checks if they contain one, or if SECURITY_FILES define them.
REQUIRING_FUNCTION = re.compile(r"_?(require|check|reject|validate)_\w+")

# These authenticate what they decrypt. A call that discards the result is made only for that purpose.
OPENING_FUNCTION = re.compile(r"_?(open|unseal|unwrap|decrypt)(_\w+)?")

# A function that gives up when such a value differs makes a check, whatever error it reports.
DIGEST_NAME = re.compile(r"sha256|\w*digest")

# These files enforce security rules with general errors, such as ValidationException or ForbiddenError.
SECURITY_FILES = (
    "admin/audit/trails.py",
    "admin/domain/requests.py",
    "admin/provision/admission/sealed_settings.py",
    "client/login/",
    "admin/provision/setup/join_hosts.py",
    "client/web_console/",
    "bootstrap/link.py",
    "core/audit/event_pages.py",
    "core/domain/",
    "core/identities/session.py",
    "core/identities/trust.py",
    "core/identities/web_",
    "core/keys/shredding.py",
    "core/keys/states.py",
    "core/operations/listing.py",
    "core/operations/operation.py",
    "core/operations/signers.py",
    "core/policy/decision.py",
    "core/policy/key_policy.py",
    "host/listener.py",
    "host/safe_paths.py",
    "primitives/certificates.py",
    "primitives/pinned_certificates.py",
    "services/archiver/",
    "services/authentication/",
    "services/device/",
)

# Single functions of that kind, in files that otherwise validate input.
SECURITY_FUNCTIONS = {
    "_check_material_safe_to_destroy",
    "_check_membership_claim",
    "_check_module_can_decrypt_domain_keys",
    "_reject_key_with_different_policy",
    "_reject_reserved_name",
    "_reject_unrequested_records",
    "_require_bucket_resources",
    "_require_grantable",
    "_require_key_usable_for",
    "_require_no_replicas",
    "_require_not_reserved",
    "_require_region_meets_our_requirements",
    "check_installable",
    "check_key_usage_and_algorithm",
    "reject_outdated_key_record",
    "require_destroyable",
    "require_existing_boundary",
    "require_existing_principals",
    "require_identity_is_iam_user",
    "require_no_kmip_object",
    "require_not_reserved",
    "require_readable",
    "require_rotation_due",
    "require_unmodified_schema",
    "require_writable_disk",
    "validate_replicated_material",
}

# These have the name of a check, but do something else.
OTHER_FUNCTIONS = {
    "_check_for_change",
    "_open_copies",
    "_open_sign_in_page",
    "_require_domain_key_support",
    "_require_mounted",
    "authenticate_additional_data",
    "authenticate_metadata_headers",
    "check_redirect_uri",
    "decrypt_into",
    "decrypt_into_buffer",
    "open_destinations",
    "unwrap",
    "verify_and_confirm",
}

# These record a problem instead of raising it, so any test that calls them may depend on them.
REPORTING_FUNCTIONS = {"_check_not_truncated", "check_signer"}

# These errors report no failed security check, even if a verifying function raises them.
OTHER_ERRORS = {"InvalidInput", "LimitExceeded"}

# Each predicate, with the result that lets a request pass. A common name comes with the name of its object.
PREDICATES = {
    "_authorization_cache.allows": True,
    "_is_constraint_at_least_as_strict": True,
    "_is_cross_account": False,
    "_is_explicitly_allowed_by_scp": True,
    "_is_new_key_equally_protected": True,
    "_is_signed_for_other_host": False,
    "_may_reveal_missing_object": True,
    "allows_action_by_exact_name": True,
    "compare_digest": True,
    "constraint.is_satisfied_by": True,
    "is_kmip_object_of_caller": True,
    "is_operator_in_domain": True,
    "is_other_host_in_domain": True,
    "is_revoked": False,
    "is_subset_of_grant": True,
    "old.is_satisfied_by": True,
    "permits_operation": True,
}

_SECURITY_ERRORS = (
    errors.DomainError,
    errors.KeyRolledBack,
    errors.NotArchived,
    errors.ProofError,
    errors.RecordError,
    errors.RotationError,
    errors.SealError,
    errors.SessionError,
    errors.ShreddingError,
    errors.SignatureError,
    errors.TrailBroken,
)
_SECURITY_ERROR_NAME = re.compile(
    r"^forbidden$|access_?denied|denial|signature|(invalid|expired|missing|rejected)_?token|rejected_claim|clock_skew"
    r"|(invalid|unrecognized)_?client|unknown_access_key|permission_denied|incorrect_?key"
    r"|damaged_?(object|amendment)",
    re.IGNORECASE,
)


def is_security_error(name: str) -> bool:
    """Return whether this class, error code or function that builds an error stands for a failed security check."""
    error = getattr(errors, name, None)
    if isinstance(error, type):
        return issubclass(error, _SECURITY_ERRORS)
    return name.isidentifier() and _SECURITY_ERROR_NAME.search(name) is not None
