"""Deliberate mistakes that ``tests/mutations`` cannot generate, and the tests that notice each.

``tests/unit/test_mistakes.py`` shows that each one can be made,
``tests/acceptance/attacks/test_mistakes.py`` makes them.
"""

from pathlib import Path
from typing import NamedTuple

SOURCE = Path(__file__).parent.parent / "src"


class Mistake(NamedTuple):
    """A change of one file of the package."""

    file: str
    right: str
    wrong: str
    tests: str
    """The file below ``tests`` in which one fails."""

    def apply_to_source(self) -> str:
        """Return the content of the file with the mistake."""
        content = (SOURCE / "keystead" / self.file).read_text()
        assert content.count(self.right) == 1, f"{self.file} has changed: say where the check is now"
        return content.replace(self.right, self.wrong)


def make_disabled_condition(file: str, condition: str, tests: str) -> Mistake:
    """Return the mistake that a condition is never true."""
    return Mistake(file, condition, "False", tests)


def make_ignored_permission(file: str, state: str, permission: str, tests: str) -> Mistake:
    """Return the mistake that every operator has a permission."""
    right = f"{state}.get_operators_with_permission(Permission.{permission})"
    return Mistake(file, right, f"{{each.id: each for each in {state}.operators}}", tests)


_SIGNERS = "core/operations/signers.py"
_OPERATION = "core/operations/operation.py"
_CONTEXT = "core/operations/context.py"
_SIGNATURE = "core/protocols/sigv4/client_signature.py"
_PROOF = "core/protocols/proof.py"
_REPLICATION = "core/operations/lifecycle/replication.py"
_MODULE_SIGNER_TESTS = "unit/services/security_module/whole/test_signers.py"
_PROOF_VECTOR_TESTS = "vectors/test_proof.py"
_REPLICATED_SIGNER_TESTS = "simulation/test_replicated_signers.py"
_ASYMMETRIC_KEY_TESTS = "unit/services/authentication/test_authenticator_asymmetric_keys.py"
_DATA_KEY_TESTS = "unit/services/security_module/whole/test_data_keys_of_objects.py"
_SIGNER_MISTAKES = {
    "no signature will do": Mistake(
        _SIGNERS, "if signers and (signed is None or", "if signers and (signed is not None and", _MODULE_SIGNER_TESTS
    ),
    "anybody's signature will do": Mistake(
        _SIGNERS,
        "if signers and (signed is None or signed.signer not in signers)",
        "if signers and not signed",
        _MODULE_SIGNER_TESTS,
    ),
    "only the first key is asked": Mistake(
        _SIGNERS, "for key in keys:", "for key in tuple(keys)[:1]:", _MODULE_SIGNER_TESTS
    ),
    "changes need no signature": Mistake(_OPERATION, 'effect != "reading"', 'effect == "use"', _MODULE_SIGNER_TESTS),
    "uses need no signature": Mistake(_OPERATION, 'effect != "reading"', 'effect == "change"', _MODULE_SIGNER_TESTS),
    "a signer's permission is cached": Mistake(_OPERATION, "not metadata.signers and ", "", _MODULE_SIGNER_TESTS),
    "a new key forgets its signers": Mistake(
        "core/operations/lifecycle/creation.py", "signers=signers, ", "", _MODULE_SIGNER_TESTS
    ),
    "a successor has no signers": Mistake(
        "core/operations/lifecycle/named_material.py", ", signers=successor_of.signers", "", _MODULE_SIGNER_TESTS
    ),
    "an alias leads to an ordinary key": Mistake(
        _SIGNERS, "(destination_signers and set(", "(set(", _MODULE_SIGNER_TESTS
    ),
    "an alias leads to a further signer": Mistake(
        _SIGNERS, "set(destination_signers) <= set(", "set(destination_signers) & set(", _MODULE_SIGNER_TESTS
    ),
    "a change is remembered by its proof": Mistake(
        _CONTEXT, "ReplayProtectionEntry(signed.id,", "ReplayProtectionEntry(claims.id,", _MODULE_SIGNER_TESTS
    ),
    "a change is forgotten with its proof": Mistake(_CONTEXT, "signed.expires", "claims.expires", _MODULE_SIGNER_TESTS),
    "a change is forgotten before other hosts refuse it": Mistake(
        _SIGNATURE, "2 * MAX_REQUEST_TIME_SKEW_MS", "MAX_REQUEST_TIME_SKEW_MS", _MODULE_SIGNER_TESTS
    ),
    "a change is remembered by its signature": Mistake(
        _SIGNATURE, "id=sha256(text)", "id=sha256(signature.signature)", _MODULE_SIGNER_TESTS
    ),
    "a change without effect is not remembered": Mistake(
        "core/operations/access/grants.py",
        "existing), record_signed_request(context, key)",
        "existing)",
        _MODULE_SIGNER_TESTS,
    ),
    "the signature is not verified": Mistake(
        _SIGNATURE, "raise WrongSignature(str(error)) from None", "del error", _PROOF_VECTOR_TESTS
    ),
    "an old signature will do": Mistake(
        _SIGNATURE, "now - signed <= MAX_REQUEST_TIME_SKEW_MS", "now - signed", _PROOF_VECTOR_TESTS
    ),
    "a signature from the future will do": Mistake(
        _SIGNATURE, "-MAX_REQUEST_TIME_SKEW_MS <= now", "now", _PROOF_VECTOR_TESTS
    ),
    "a header may have two lines": make_disabled_condition(
        _SIGNATURE, "any(map(_CONTROL_CHARACTERS.search, signature.values))", _PROOF_VECTOR_TESTS
    ),
    "a signature does for any operation": Mistake(
        _PROOF, "if (signed.action,", "if (claims.action,", _MODULE_SIGNER_TESTS
    ),
    "a signature does for any region": Mistake(_PROOF, "signed.region,", "claims.region,", _REPLICATED_SIGNER_TESTS),
    "a signature does for a service": Mistake(
        _PROOF, "claims.region, ())", "claims.region, claims.chain)", _MODULE_SIGNER_TESTS
    ),
    "a replica has no signers": Mistake(
        _REPLICATION, "signers=contents.signers", "signers=()", _REPLICATED_SIGNER_TESTS
    ),
    "an empty secret signs for an asymmetric access key": Mistake(
        "services/authentication/authenticator.py", "if credential.public:  #", "if False:  #", _ASYMMETRIC_KEY_TESTS
    ),
    "customers make data keys for objects": Mistake(
        "services/security_module/requests/stages.py",
        "if claims.is_request_on_callers_behalf:",
        "if True:",
        _DATA_KEY_TESTS,
    ),
}

_TOKENS = "core/identities/web_tokens.py"
_TRUST = "core/identities/web_trust.py"
_WEB_TRUST_TESTS = "unit/core/identities/test_web_trust.py"
_TOKEN_TESTS = "unit/core/identities/test_web_tokens.py"
_TRUST_TESTS = "unit/core/identities/test_trust.py"
_WEB_IDENTITY_TESTS = "unit/services/authentication/whole/test_web_identity.py"
_FETCHER_TESTS = "unit/services/fetcher/test_issuers.py"
_TOKEN_MISTAKES = {
    "a forged token will do": Mistake(
        _TOKENS, "SignatureError:\n            continue", "SignatureError:\n            pass", _TOKEN_TESTS
    ),
    "a token of any issuer will do": Mistake(_TOKENS, " if entry.url == url]", "]", _TOKEN_TESTS),
    "a token for any audience will do": Mistake(_TOKENS, " if audience in issuer.audiences]", "]", _TOKEN_TESTS),
    "a claim passes for the subject": Mistake(
        _TOKENS, "fold_case(name) not in _VERIFIED_CLAIM_KEYS", "name not in _VERIFIED_CLAIM_KEYS", _TOKEN_TESTS
    ),
    "a token's issuer is the first with its URL": Mistake(
        _TOKENS, "        return issuer\n", "        return matching_issuers[0]\n", _TOKEN_TESTS
    ),
    "a trust policy needs no subject": Mistake(
        _TRUST, 'if "" in subject_problems:', "if not any(subject_problems):", _TRUST_TESTS
    ),
    "IfExists names a subject": Mistake(_TRUST, " and not condition.if_exists", "", _TRUST_TESTS),
    "ForAllValues names a subject": Mistake(_TRUST, ' and condition.qualifier != "ForAllValues"', "", _TRUST_TESTS),
    "a wildcard may be in the organization": make_disabled_condition(
        _TRUST, "re.match(rest, literal.removeprefix(start)) is None", _TRUST_TESTS
    ),
    "a role for everybody admits tokens": Mistake(
        _TRUST, "issuer.name in list_providers(statement) and not ", "not ", _WEB_IDENTITY_TESTS
    ),
    "a withdrawn membership claim still counts": Mistake(
        _TRUST, " and not _explain_overbroad_statement(statement, (issuer,))", "", _WEB_IDENTITY_TESTS
    ),
    "a wildcard proves membership": Mistake(
        _TRUST, "all(values) and all(map(_is_literal_value, values))", "all(values)", _WEB_TRUST_TESTS
    ),
    "any claim of a shared issuer proves membership": make_disabled_condition(
        "core/identities/issuers.py", "tenant_claims and claim not in tenant_claims", _WEB_TRUST_TESTS
    ),
    "another issuer can use a bearer token": Mistake(
        "services/fetcher/issuers.py",
        " and token_file == self._token_files.get(normalize_host(urlsplit(issuer).netloc))",
        "",
        _FETCHER_TESTS,
    ),
    "the fetcher asks any host": make_disabled_condition(
        "services/fetcher/issuers.py", "host not in self._hosts", _FETCHER_TESTS
    ),
}

_ROLE = "core/identities/operations/assume_role.py"
_REVOCATIONS = "core/identities/revocations.py"
_USERS_AND_ROLES = "core/identities/operations/users_and_roles.py"
_CREDENTIALS = "services/authentication/snapshot.py"
_REQUESTS = "services/authentication/identity_requests.py"
_ASSUME_ROLE_TESTS = "unit/services/authentication/whole/test_assume_role.py"
_REVOCATION_TESTS = "unit/core/identities/test_revocations.py"
_IAM_PERMISSION_TESTS = "unit/services/authentication/whole/test_iam_rights.py"
_USER_SESSION = "core/identities/operations/session_token.py"
_USER_SESSION_TESTS = "unit/services/authentication/whole/test_session_token.py"
_ROLE_MISTAKES = {
    "a user's session outlives its access key": Mistake(
        _USER_SESSION, "origin=caller.access_key_id", 'origin=""', _USER_SESSION_TESTS
    ),
    "a session is not written down": Mistake(
        _REQUESTS,
        "await self._trail.record(_build_session_event(event, result.session, result.events))",
        "pass",
        "unit/services/authentication/test_audit_trail.py",
    ),
    "a trust policy keeps names": Mistake(
        "core/identities/trust.py", "PolicyKind.TRUST, existing, author", "PolicyKind.TRUST, {}, author", _TRUST_TESTS
    ),
    "tags need no permission": Mistake(_ROLE, '("sts:TagSession",) if tags else ()', "()", _ASSUME_ROLE_TESTS),
    "a chain begins anew with each link": Mistake(
        _ROLE, "parent.chain_started_at", "parent.issued", _ASSUME_ROLE_TESTS
    ),
    "a chain forgets its origin": Mistake(_ROLE, "parent.origin or parent.key.id", "parent.key.id", _ASSUME_ROLE_TESTS),
    "a chain escapes its end": Mistake(
        _REVOCATIONS, "session.chain_started_at < self._cutoffs", "session.issued < self._cutoffs", _REVOCATION_TESTS
    ),
    "a session outlives its issuer": make_disabled_condition(
        _REVOCATIONS, "issuer not in self._issuers", _WEB_IDENTITY_TESTS
    ),
    "a session outlives whom it came from": make_disabled_condition(
        _REVOCATIONS, "unique_id not in self._valid_ids", _REVOCATION_TESTS
    ),
    "a first login may be in the future": Mistake(
        "core/identities/session.py",
        "session.chain_started_at <= session.issued <=",
        "session.issued <=",
        "unit/services/authentication/whole/test_forged_sessions.py",
    ),
    "a higher generation undoes a revocation": Mistake(
        "core/identities/merging.py",
        "if is_in_other and other_generation",
        "if other_generation",
        "unit/services/authentication/test_sharing_forks.py",
    ),
    "an inactive access key signs": Mistake(
        _CREDENTIALS, "if key.active", "if True", "unit/services/authentication/whole/test_terraform_calls.py"
    ),
    "a user is found in any account": Mistake(
        _USERS_AND_ROLES,
        "index.identities_by_name.get((account, kind.resource_type, name))",
        "next((user for user in context.index.stored.identities if user.name[1:] == (kind.resource_type, name)), None)",
        _IAM_PERMISSION_TESTS,
    ),
    "a policy is found in any account": Mistake(
        _USERS_AND_ROLES, " and match.account == context.authenticated_caller.account", "", _IAM_PERMISSION_TESTS
    ),
    "a user is judged without his path": Mistake(
        _USERS_AND_ROLES, " if identity is None else identity.arn", "", _IAM_PERMISSION_TESTS
    ),
    "a user's session makes access keys": Mistake(
        _USERS_AND_ROLES,
        "_reject_user_session_without_mfa(context.authenticated_caller)",
        "pass",
        _IAM_PERMISSION_TESTS,
    ),
}

_PAGES = "core/audit/event_pages.py"
_COMPROMISED_READER_TESTS = "unit/services/event_reader/whole/test_captured.py"
_EVENT_LOOKUP_TESTS = "unit/services/event_reader/test_server.py"
_EVENT_MISTAKES = {
    "a reader may leave events out": make_disabled_condition(
        _PAGES, "digest != expected_end.digest", _COMPROMISED_READER_TESTS
    ),
    "a reader may show another account": make_disabled_condition(
        _PAGES, "records.account != query.account", "vectors/test_event_lookup.py"
    ),
    "owners learn the names of others": Mistake(
        "core/audit/accounts.py", "else _anonymize_claims(claims)", "else claims", _EVENT_LOOKUP_TESTS
    ),
    "other accounts see the caller's access key": Mistake(
        "core/audit/accounts.py",
        "blocks.PARAMETERS_CONTEXT_KEY,",
        'blocks.PARAMETERS_CONTEXT_KEY, "access-key",',
        "unit/services/event_reader/whole/test_access_keys.py",
    ),
}

_KMIP_OBJECT_TESTS = "unit/services/kmip/test_object_store.py"
_KMIP_MISTAKES = {
    "the KMIP service reaches any key": make_disabled_condition(
        _OPERATION, "operation.needs_own_kmip_object", _KMIP_OBJECT_TESTS
    ),
    "a front end may name certificates": Mistake(
        "services/authentication/server.py",
        "Permission.KMIP if isinstance",
        "Permission.SERVE if isinstance",
        "unit/services/authentication/test_authenticator_kmip.py",
    ),
}

_MODULE = "services/security_module/module.py"
_PERMISSION_MISTAKES = {
    "every operator serves": make_ignored_permission(
        _MODULE, "state", "SERVE", "unit/services/security_module/requests/test_sessions.py"
    ),
    "every operator rewraps": make_ignored_permission(
        _MODULE, "state", "CARRY", "unit/services/security_module/requests/test_rewrapping.py"
    ),
    "every operator vouches": make_ignored_permission(
        "services/security_module/requests/sessions.py",
        "state",
        "VOUCH",
        "unit/services/security_module/requests/whole/test_pipeline.py",
    ),
    "every operator is a link": make_ignored_permission(
        "services/link/trust.py", "domain_state", "LINK", "unit/services/link/whole/test_links.py"
    ),
    "every operator announces database hosts": make_ignored_permission(
        "core/protocols/introductions.py", "state", "CARRY", "unit/core/test_database_hosts.py"
    ),
}

_FULL_STORE = "backup/target/full_store.py"
_FULL_BACKUPS = "backup/shipping/full_backups.py"
_FULL_BACKUP_TESTS = "unit/backup/shipping/test_full_backups.py"
_BACKUP_PROOF_TESTS = "unit/admin/backup/common/test_proof.py"
_BACKUP_MISTAKES = {
    "a backup whose keys do not open is proved": Mistake(
        "admin/backup/common/proof.py", "if output.unreadable:", "if False:", _BACKUP_PROOF_TESTS
    ),
    "a backup is opened without confinement": Mistake(
        "bootstrap/backup_proof.py", "        confine_process()\n", "", _BACKUP_PROOF_TESTS
    ),
    "a backup's segments expire before it": Mistake(_FULL_STORE, "number < min(needed)", "True", _FULL_BACKUP_TESTS),
    "a backup is not read back": make_disabled_condition(
        _FULL_STORE, "not self.exists(entry) or not self.is_intact(entry)", _FULL_BACKUP_TESTS
    ),
    "a backup that failed counts": make_disabled_condition(
        _FULL_BACKUPS, "entry.proof is Proof.FAILED", _FULL_BACKUP_TESTS
    ),
    "a backup on the host permits a drop": Mistake(
        _FULL_BACKUPS, "is_ordered or not is_on_host", "True", _FULL_BACKUP_TESTS
    ),
    "a backup expires on a reverted host": Mistake(
        _FULL_BACKUPS, " and not shipper.was_rolled_back", "", _FULL_BACKUP_TESTS
    ),
    "a backup is deleted by a copy": Mistake(
        "backup/state/full_files.py", "self.origin.is_same_place(origin)", "True", _FULL_BACKUP_TESTS
    ),
    "an extra copy deletes the backups that a revert has made it forget": Mistake(
        "admin/backup/files/retention.py",
        "files.records[name] for name in own if name in files.records}",
        "files.records.get(name, BackupSecrets(name, 0, True)) for name in own}",
        "unit/admin/backup/files/test_retention.py",
    ),
    "an extra copy that failed is named like a backup": Mistake(
        "admin/backup/files/single.py", 'name = f"failed-{name}"', "pass", "unit/admin/backup/common/test_writer.py"
    ),
}

MISTAKES = (
    _BACKUP_MISTAKES
    | _PERMISSION_MISTAKES
    | _SIGNER_MISTAKES
    | _TOKEN_MISTAKES
    | _ROLE_MISTAKES
    | _EVENT_MISTAKES
    | _KMIP_MISTAKES
)
