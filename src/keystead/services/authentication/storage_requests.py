"""Authenticates and authorizes S3 requests, and vouches to the modules for the KMS requests that they need.

The storage service has no permission of its own to use a key. For each signed customer request, it gets *proofs* here:
statements that let the modules run specific KMS requests in that customer's name (``spec/storage-service.md``).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from sys import getsizeof
from typing import Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from keystead.core.identities.caller import build_caller_principal, list_attached_policies
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.store import SealingKeys
from keystead.core.objects import access, bucket_creation, buckets, conditions, key_requests, missing_objects, requests
from keystead.core.objects.acls import ACL_OPERATIONS
from keystead.core.objects.bucket_settings import (
    INITIAL_PUBLIC_ACCESS_BLOCK,
    SETTING_RENDERER_BY_OPERATION,
    SETTING_UPDATER_BY_OPERATION,
    change_setting,
)
from keystead.core.objects.buckets import Bucket
from keystead.core.objects.policy_validation import check_bucket_policy
from keystead.core.objects.public_access import find_public_statement
from keystead.core.policy.budget import EvaluationThrottle, PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, compile_policy, estimate_cached_policy_bytes
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import Allow, Denial, PolicyDecision, format_denial_reason
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.policy.evaluation import AttachedPolicies, evaluate_bucket_request
from keystead.core.policy.named_principals import (
    find_policy_principals,
    rename_principals_in_policy,
    replace_arns_by_ids,
    require_existing_principals,
)
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions, get_time_conditions
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import (
    AuthenticatedKmsRequest,
    RequestFailure,
    S3AuthorizationSuccess,
    StorageRequest,
)
from keystead.core.protocols.proof import (
    ORIGIN_ACCESS_KEY_CONTEXT_KEY,
    PROOF_LIFETIME_MS,
    VIA_SERVICE_CONDITION_KEY,
    CallerClaims,
    encode_caller_claims,
)
from keystead.core.protocols.sigv4 import s3
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import FormatError, SealError, ServiceError
from keystead.identifiers import AccountId, OperatorId, Region, root_arn
from keystead.primitives.cache import cache_results
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import (
    AUTHENTIC_VERDICT,
    MODULES_UNREACHABLE_ERROR,
    UNKNOWN_OPERATION,
    RejectedAttempt,
    SignatureVerifier,
    Voucher,
    build_connection_conditions,
)
from keystead.services.authentication.credentials import CredentialReader
from keystead.services.authentication.record_resealing import BucketRecordReencrypter
from keystead.services.authentication.snapshot import Credential

_CHUNK_SIGNATURE_MAX_AGE_MS: Final = 86_400_000
"""How long after a request was signed the chunk signatures of its body are still verified.

Uploads can take that long. A request to verify chunks gives no access to keys.
"""
_MAX_BUCKET_POLICY_BYTES: Final = 20_480
"""The same limit as in Amazon S3."""
_CREATE_BUCKET: Final = "CreateBucket"
_OPERATIONS_WITHOUT_BUCKET: Final = (_CREATE_BUCKET, "ListBuckets")
_EXPECTED_OWNER_HEADERS: Final = ("x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner")
"""Headers that name the account which must own the target bucket and the source bucket."""
_OPERATIONS_THAT_CONFIGURE_BUCKETS: Final = ("PutBucketPolicy", "DeleteBucketPolicy", *SETTING_UPDATER_BY_OPERATION)
_AccessEvaluator: TypeAlias = Callable[
    [access.RequiredS3Permission, Iterable[dict[str, ConditionValue]]], tuple[EvaluationRequest, PolicyDecision]
]
"""Evaluates an access. If it is denied, tries each alternative set of condition keys until one is allowed."""


class _VerifiedRequest(NamedTuple):
    """An authenticated S3 request, parsed, with the decrypted records of the buckets that it concerns."""

    request: StorageRequest
    parsed: requests.ObjectRequest
    claims: s3.S3SignatureFields
    credential: Credential
    bucket: Bucket | None
    source: Bucket | None
    new_bucket: bucket_creation.CreateBucketConfiguration
    """The configuration in a CreateBucket request."""
    location: Region
    """The region of the existing or new bucket."""
    now: int
    denied_deletions: tuple[int, ...] = ()
    """The positions of the objects that DeleteObjects must skip."""

    @property
    def region(self) -> Region:
        """The region that the request was signed for."""
        return Region(self.claims.authorization.region)


class StorageAuthorizer:
    """Authenticates and authorizes requests to the storage service. Owned by one thread."""

    def __init__(
        self,
        credentials: CredentialReader,
        verifier: SignatureVerifier,
        bucket_keys: Callable[[], SealingKeys],
        regions: Sequence[str],
        randomness: Randomness,
        max_presigned_url_seconds: int = s3.MAX_PRESIGNED_URL_SECONDS,
        last_uses: LastUseTracker | None = None,
        report: Callable[[str], object] = lambda _: None,
    ) -> None:
        """Serve these ``regions``. The first is the default for requests that concern no particular region.

        ``bucket_keys`` returns the keys that encrypt bucket records. ``report`` gets the type of an unexpected
        exception, whose message may contain a secret.
        """
        self._report = report
        self._credentials = credentials
        self._verifier = verifier
        self._bucket_keys = bucket_keys
        self.resealer = BucketRecordReencrypter(bucket_keys, randomness)
        self._regions = regions
        self._randomness = randomness
        self._max_presigned_url_seconds = max_presigned_url_seconds
        self._last_uses = last_uses or LastUseTracker()
        self._request_ids = RequestIdGenerator(randomness)
        self._throttle = EvaluationThrottle()
        self.verdict_counts: Counter[str] = Counter()
        """Number of requests since startup, by result: ``AUTHENTIC_VERDICT`` or the error code."""

    def authorize(
        self, request: StorageRequest, audience: OperatorId, mac_keys: Mapping[str, Voucher], now: int
    ) -> S3AuthorizationSuccess | RequestFailure:
        """Authorize an S3 request; return a denial with Amazon S3's error code, or proofs of the caller's identity.

        The proofs let a storage service make the KMS requests that the S3 request needs. They are valid only for the
        service whose id is ``audience``. The other arguments are as in ``Authenticator.authenticate``.
        """
        verdict: S3AuthorizationSuccess | RequestFailure
        try:
            verified = self._verify_and_authorize(request, now)
            mac_key = mac_keys.get(verified.region)
            verdict = (
                MODULES_UNREACHABLE_ERROR
                if mac_key is None
                else self._build_allow_response(verified, audience, mac_key)
            )
        except ServiceError as error:
            verdict = RequestFailure(error.code, error.message)
        except SealError, FormatError:
            verdict = RequestFailure("InternalError", "The record of the bucket is damaged.")
        except Exception as error:  # noqa: BLE001 - one request must not fail the others in its batch
            self._report(type(error).__name__)
            verdict = RequestFailure("InternalError", "We encountered an internal error. Please try again.")
        # These two are also the answers to a storage service that only asks whether a signature is valid.
        if isinstance(verdict, RequestFailure) and verdict.code not in {"NoSuchBucket", "MalformedXML"}:
            self.verdict_counts[verdict.code] += 1
        else:
            self.verdict_counts[AUTHENTIC_VERDICT] += 1
        return verdict

    def _verify_and_authorize(self, request: StorageRequest, now: int) -> _VerifiedRequest:
        """Verify signature and permissions; raises ServiceError, SealError, FormatError."""
        method, path, query, headers = request.method, request.path, request.query, request.headers
        window = s3.MAX_S3_TIME_SKEW_MS if request.chunks is None else _CHUNK_SIGNATURE_MAX_AGE_MS
        claims = s3.parse_s3_signature(method, path, query, headers, now, self._max_presigned_url_seconds, window)
        authorization = claims.authorization
        credential = self._find_credential(request, claims, now)
        key = self._verifier.derive_signing_key(credential, authorization, authorization.scope.encode())
        claims = claims.verify(key)
        if request.chunks is not None:
            claims.verify_chunks(key, request.chunks)
        parsed = requests.parse_s3_request(method, path, query, headers, request.domain)
        bucket = self._open_bucket_record(request.record, parsed.target)
        source = None if parsed.source is None else self._open_bucket_record(request.source_record, parsed.source)
        is_creation = parsed.operation.name == _CREATE_BUCKET
        if parsed.operation.name not in _OPERATIONS_WITHOUT_BUCKET and bucket is None:
            raise _build_no_such_bucket_error()
        for involved in (None if is_creation else bucket, source):
            if involved is not None and involved.region != authorization.region:
                raise s3.build_wrong_region_error(authorization.region, involved.region)
        if authorization.region not in self._regions:
            raise s3.build_wrong_region_error(authorization.region, self._regions[0])
        self._last_uses.record(credential.access_key_id, credential.session, "s3", authorization.region, now)
        new, location = self._parse_bucket_configuration(request.body if is_creation else b"", request, claims)
        verified = _VerifiedRequest(request, parsed, claims, credential, bucket, source, new, location, now)
        for involved, name in zip((bucket, source), _EXPECTED_OWNER_HEADERS, strict=True):
            if involved is not None and parsed.headers.get(name, involved.account) != involved.account:
                raise ServiceError(
                    "AccessDenied", "The bucket does not belong to the account that the request expects."
                )
        return verified._replace(denied_deletions=self._require_access(verified))

    def _find_credential(self, request: StorageRequest, claims: s3.S3SignatureFields, now: int) -> Credential:
        """Look up the credential for an access key; raises ServiceError.

        A bad session token is reported with Amazon S3's error code InvalidToken, for which AWS KMS has no equivalent.
        """
        try:
            return self._verifier.find_credential(claims.authorization.access_key_id, claims.token, now)
        except ServiceError as error:
            self._audit_rejected_request(request, claims)
            if claims.token and error.code == "UnrecognizedClientException":
                raise ServiceError("InvalidToken", "The provided token is malformed or otherwise invalid.") from None
            raise

    def _audit_rejected_request(self, request: StorageRequest, claims: s3.S3SignatureFields) -> None:
        authorization = claims.authorization

        def verify_signature(credential: Credential) -> None:
            claims.verify(self._verifier.derive_signing_key(credential, authorization, authorization.scope.encode()))

        connection = build_connection_conditions(request.source, None, secure=request.secure)
        attempt = RejectedAttempt(authorization, claims.token, _get_attempted_operation(request), connection)
        self._verifier.audit_attempt(attempt, verify_signature)

    def _parse_bucket_configuration(
        self, body: bytes, request: StorageRequest, claims: s3.S3SignatureFields
    ) -> tuple[bucket_creation.CreateBucketConfiguration, Region]:
        """Return the configuration in a CreateBucket body, and the bucket's region; raises ServiceError."""
        signed = Region(claims.authorization.region)
        new = bucket_creation.parse_bucket_configuration(body)
        location = bucket_creation.choose_bucket_region(new.region, signed, self._regions)
        if new.tags or location != signed:
            _require_signed_body(request, claims)
        return new, location

    def _open_bucket_record(self, record: bytes, name: requests.ObjectName) -> Bucket | None:
        return buckets.decrypt_bucket_record(record, name.bucket, self._bucket_keys()) if record else None

    def _require_access(self, verified: _VerifiedRequest) -> tuple[int, ...]:
        """Raise ServiceError AccessDenied unless the policies grant every S3 permission that the request needs.

        For DeleteObjects, return the positions of the denied objects instead, unless the caller may neither delete
        any of its objects nor list the bucket.
        """
        accesses = access.list_required_permissions(
            verified.parsed, verified.request.deleted, copies_tags=verified.request.copies_tags
        )
        if verified.new_bucket.tags:
            accesses = (*accesses, access.RequiredS3Permission("s3:PutBucketTagging", verified.parsed.target))
        decide = self._make_permission_evaluator(verified)
        can_skip = verified.parsed.operation.name == "DeleteObjects"
        listing = access.RequiredS3Permission("s3:ListBucket", verified.parsed.target)
        may_list = can_skip and isinstance(decide(listing, ())[1], Allow)
        deletable = set(verified.request.deleted)
        for needed in accesses:
            evaluation, decision = decide(
                needed,
                access.list_conditions_inherited_from_upload(verified.parsed, needed, verified.request.data_keys),
            )
            if not isinstance(decision, Allow) and needed.is_denied_by(decision):
                deletable.discard((needed.name.key, needed.name.version))
                if not (can_skip and needed.name.key and (deletable or may_list)):
                    raise ServiceError("AccessDenied", _describe_denial(decision, evaluation))
        return tuple(position for position, name in enumerate(verified.request.deleted) if name not in deletable)

    def _list_denied_further_permissions(self, verified: _VerifiedRequest) -> list[str]:
        decide = self._make_permission_evaluator(verified)
        if verified.request.body == access.ASKS_FOR_READ_PERMISSIONS:
            further = access.list_read_permissions(verified.parsed.target.bucket, verified.request.deleted)
        else:
            further = access.list_further_permissions(verified.parsed, verified.request.deleted)
        return [name for name, needed in further.items() if needed.is_denied_by(decide(needed, ())[1])]

    def _may_reveal_missing_object(self, verified: _VerifiedRequest) -> bool:
        """Whether the caller may be told that the requested object does not exist."""
        name = missing_objects.get_object_that_must_exist(verified.parsed)
        if name is None or verified.request.data_keys:  # an object with a data key exists
            return True
        decide = self._make_permission_evaluator(verified)
        # A caller who may list with the object's name as the prefix could find out anyway.
        with_prefix: list[dict[str, ConditionValue]] = [{conditions.CONDITION_KEY_BY_PARAMETER["prefix"]: name.key}]
        accesses = missing_objects.list_permissions_that_reveal_absence(verified.parsed, name)
        return any(isinstance(decide(needed, with_prefix)[1], Allow) for needed in accesses)

    def _make_permission_evaluator(self, verified: _VerifiedRequest) -> _AccessEvaluator:
        """Return a function that evaluates the policies for one S3 permission that this request needs.

        That function raises ServiceError.
        """
        holder = verified.credential.holder
        caller = build_caller_principal(holder.principal, holder.attached, holder.context)
        identity = tuple(
            [
                _compile_policy_cached(text, kind)
                for kind, text in list_attached_policies(holder.attached, holder.account_policies)
            ]
        )
        shared: dict[str, ConditionValue] = {
            **_build_condition_values(verified),
            **access.build_request_condition_values(
                verified.parsed, verified.claims, verified.now, secure=verified.request.secure
            ),
            **get_time_conditions(verified.now),
            "aws:requestedregion": verified.location,
            **get_principal_conditions(caller),
        }
        # CreateBucket is not subject to the policy of an existing bucket with the same name.
        target = None if verified.parsed.operation.name == _CREATE_BUCKET else verified.bucket

        def decide(
            needed: access.RequiredS3Permission, alternatives: Iterable[dict[str, ConditionValue]]
        ) -> tuple[EvaluationRequest, PolicyDecision]:
            bucket = verified.source if needed.in_source else target
            if needed.in_source and bucket is None:
                raise _build_no_such_bucket_error()
            context = shared | access.build_permission_condition_values(verified.parsed, needed, bucket)
            evaluation = EvaluationRequest(
                principal=caller,
                action=needed.action,
                resource=needed.resource,
                resource_account=holder.account if bucket is None else bucket.account,
                context=context,
            )
            others = (replace(evaluation, context=context | values) for values in alternatives)
            policy = None if bucket is None else _select_bucket_policy(bucket, holder.account)
            evaluate = partial(_evaluate_request_or_alternatives, evaluation, others, policy, identity)
            return evaluation, self._throttle.run(holder.account, verified.now, evaluate)

        return decide

    def _build_allow_response(
        self, verified: _VerifiedRequest, audience: OperatorId, mac_key: Voucher
    ) -> S3AuthorizationSuccess:
        """Return the response for an authorized S3 request, with the KMS requests it needs; raises ServiceError."""
        holder, bucket = verified.credential.holder, verified.bucket
        if verified.request.chunks is not None:
            return S3AuthorizationSuccess(mac_key.index, holder.account, verified.region, ())
        changed = self._update_bucket_record(verified)
        content = self._answer_question(verified)
        context = {
            **_build_condition_values(verified),
            VIA_SERVICE_CONDITION_KEY: key_requests.format_via_service_name(verified.region),
        }
        caller = CallerClaims(
            principal=holder.principal,
            account=holder.account,
            region=verified.region,
            action="",
            audience=audience,
            context={**context, **holder.access_keys},
            attached=holder.attached,
            chain=(sha256(verified.claims.string_to_sign),),
            account_policies=holder.account_policies,
        )
        needed: list[tuple[CallerClaims, key_requests.KmsApiRequest]] = []
        if verified.request.needs_default_key and bucket is not None:
            owner = replace(
                caller,
                principal=root_arn(bucket.account),
                account=bucket.account,
                # The event belongs to the bucket's owner, who must not see the caller's access key.
                context={**context, ORIGIN_ACCESS_KEY_CONTEXT_KEY: caller.access_keys[-1]},
                attached=None,
                existing_principals=self._find_existing_principals(key_requests.build_default_key_policy(bucket)),
                account_policies=self._credentials.get_account_policies(bucket.account),
            )
            needed = [(owner, key_requests.build_default_key_request(verified.parsed, holder.account, bucket))]
        else:
            required = key_requests.build_key_requests(verified.parsed, bucket, verified.request.data_keys)
            needed = [(caller, key_request) for key_request in required]
        return S3AuthorizationSuccess(
            mac_key.index,
            holder.account,
            verified.region,
            tuple(
                [
                    self._issue_proof_for_kms_request(shared_claims, key_request, mac_key, verified.now)
                    for shared_claims, key_request in needed
                ]
            ),
            b""
            if changed is None
            else buckets.encrypt_bucket_record(changed, self._bucket_keys(), self._randomness, verified.request.record),
            content,
        )

    def _answer_question(self, verified: _VerifiedRequest) -> str:
        """Return the ``content`` of the verdict. The request decides what it means; raises ServiceError."""
        if verified.denied_deletions:
            return " ".join(map(str, verified.denied_deletions))
        if verified.request.body in {access.ASKS_FOR_FURTHER_PERMISSIONS, access.ASKS_FOR_READ_PERMISSIONS}:
            return " ".join(self._list_denied_further_permissions(verified))
        if not self._may_reveal_missing_object(verified):
            return missing_objects.CALLER_MAY_NOT_LIST_BUCKET
        return self._read_bucket_setting(verified)

    def _issue_proof_for_kms_request(
        self,
        shared_claims: CallerClaims,
        request: key_requests.KmsApiRequest,
        mac_key: Voucher,
        now: int,
    ) -> AuthenticatedKmsRequest:
        claims = encode_caller_claims(replace(shared_claims, action=request.action))
        proof_id = self._request_ids.generate()
        proof = mac_key.prover.issue_proof(claims, proof_id, sha256(request.body), now, now + PROOF_LIFETIME_MS)
        return AuthenticatedKmsRequest(request.action, request.body, proof, AccountId(shared_claims.account))

    def _update_bucket_record(self, verified: _VerifiedRequest) -> Bucket | None:
        """Apply the request to the bucket's record, and return the new record; None if the record is not affected.

        Raises ServiceError.
        """
        bucket, name = verified.bucket, verified.parsed.operation.name
        if name == _CREATE_BUCKET:
            return _build_new_bucket(verified)
        if bucket is None or name not in _OPERATIONS_THAT_CONFIGURE_BUCKETS:
            return None
        body = _require_signed_body(verified.request, verified.claims) if name.startswith("Put") else b""
        if name in SETTING_UPDATER_BY_OPERATION:
            return change_setting(bucket, name, body)
        if name == "DeleteBucketPolicy":
            return replace(bucket, policy="")
        policy = self._prepare_bucket_policy(bucket, body)
        if bucket.public_access_block is not None and bucket.public_access_block.block_public_policy:
            _reject_public_bucket_policy(policy)
        return replace(bucket, policy=policy)

    def _read_bucket_setting(self, verified: _VerifiedRequest) -> str:
        """Return the requested part of the bucket record: for CreateBucket its region, and for an ACL its owner.

        Raises ServiceError if the bucket has no such setting.
        """
        bucket, name = verified.bucket, verified.parsed.operation.name
        if name == _CREATE_BUCKET:
            return verified.location if bucket is None else bucket.region
        if bucket is not None and name in ACL_OPERATIONS:
            return bucket.account
        if bucket is not None and name in SETTING_RENDERER_BY_OPERATION:
            return SETTING_RENDERER_BY_OPERATION[name](bucket).decode()
        if bucket is None or name != "GetBucketPolicy":
            return ""
        if not bucket.policy:
            raise ServiceError("NoSuchBucketPolicy", "The bucket policy does not exist")
        return self._render_bucket_policy(bucket)

    def _render_bucket_policy(self, bucket: Bucket) -> str:
        names = {unique_id: arn for arn, unique_id in self._find_existing_principals(bucket.policy).items()}
        return rename_principals_in_policy(
            bucket.policy, lambda principal_name: names.get(principal_name, principal_name)
        )

    def _prepare_bucket_policy(self, bucket: Bucket, body: bytes) -> str:
        """Validate a new bucket policy, and return it with unique ids in place of ARNs; raises ServiceError."""
        if len(body) > _MAX_BUCKET_POLICY_BYTES:
            raise ServiceError("PolicyTooLarge", f"The policy is longer than {_MAX_BUCKET_POLICY_BYTES} bytes.")
        try:
            document = parse_policy(body)
            check_bucket_policy(document, bucket.name)
            require_enforceable_policy(document, replaced=[self._render_bucket_policy(bucket)] if bucket.policy else [])
            policy = compile_policy(document)
            existing = self._find_existing_principals(body.decode())
            require_existing_principals(policy, existing)
            return replace_arns_by_ids(body.decode(), PolicyKind.KEY, existing, bucket.account)
        except ServiceError as error:
            raise ServiceError("MalformedPolicy", error.message) from None

    def _find_existing_principals(self, policy: str) -> dict[str, str]:
        return self._credentials.find_existing_principals(tuple(find_policy_principals(policy)))


def _get_attempted_operation(request: StorageRequest) -> str:
    try:
        parsed = requests.parse_s3_request(request.method, request.path, request.query, request.headers, request.domain)
    except ServiceError:
        return UNKNOWN_OPERATION
    return parsed.operation.name


def _select_bucket_policy(bucket: Bucket, caller_account: AccountId) -> CompiledPolicy | None:
    """Return the bucket's policy; None if it has none, or if RestrictPublicBuckets keeps other accounts out."""
    block = bucket.public_access_block
    is_restricted = block is not None and block.restrict_public_buckets and caller_account != bucket.account
    if not bucket.policy or (is_restricted and _find_statement_granting_public_access(bucket.policy) is not None):
        return None
    return _compile_policy_cached(bucket.policy, PolicyKind.KEY)


def _reject_public_bucket_policy(policy: str) -> None:
    number = _find_statement_granting_public_access(policy)
    if number is not None:
        raise ServiceError(
            "AccessDenied",
            f"Statement {number} allows every principal, but the bucket's BlockPublicPolicy setting forbids public "
            "policies. List the accounts in Principal, or in a condition on aws:PrincipalAccount. "
            "To admit every account, first run: aws s3api delete-public-access-block --bucket BUCKET",
        )


def _evaluate_request_or_alternatives(
    evaluation: EvaluationRequest,
    alternatives: Iterable[EvaluationRequest],
    policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    budget: PolicyEvaluationBudget,
) -> PolicyDecision:
    """Evaluate the policies for an S3 request. If it is denied, allow it if any of ``alternatives`` is allowed.

    The alternatives are for requests within a multipart upload. Each adds headers that the client may have sent when it
    created the upload.
    """
    decision = evaluate_bucket_request(evaluation, policy, identity, budget)
    if isinstance(decision, Allow):
        return decision
    decisions = (evaluate_bucket_request(other, policy, identity, budget) for other in alternatives)
    return next((found for found in decisions if isinstance(found, Allow)), decision)


def _build_new_bucket(verified: _VerifiedRequest) -> Bucket | None:
    """Return the record for a new bucket; None if the caller's account already owns it.

    Raises ServiceError BucketAlreadyExists if another account does.
    """
    account, existing = verified.credential.holder.account, verified.bucket
    if existing is None:
        return Bucket(
            name=verified.parsed.target.bucket,
            account=account,
            region=verified.location,
            created=verified.now,
            public_access_block=INITIAL_PUBLIC_ACCESS_BLOCK,
        )
    if existing.account == account:
        return None
    raise ServiceError("BucketAlreadyExists", "The requested bucket name is not available.")


def _build_no_such_bucket_error() -> ServiceError:
    return ServiceError("NoSuchBucket", "The specified bucket does not exist")


def _describe_denial(decision: Denial, evaluation: EvaluationRequest) -> str:
    """Return the denial message in Amazon S3's wording. Only principals of the owner's account get the reason."""
    if evaluation.principal.account != evaluation.resource_account:
        return "Access Denied"
    where = "" if evaluation.action == "s3:ListAllMyBuckets" else f' on resource: "{evaluation.resource}"'
    why = format_denial_reason(decision, evaluation)
    return f"User: {evaluation.principal.arn} is not authorized to perform: {evaluation.action}{where} {why}"


def _build_condition_values(verified: _VerifiedRequest) -> Mapping[str, str]:
    """Return the values of the policy condition keys that describe the caller's credentials and connection."""
    request, holder = verified.request, verified.credential.holder
    context = {**holder.context, "aws:securetransport": "true" if request.secure else "false"}
    if verified.credential.mfa_time is not None:
        context["aws:multifactorauthage"] = str(max(0, verified.now - verified.credential.mfa_time) // 1000)
    if request.source:
        context["aws:sourceip"] = request.source
    return context


def _require_signed_body(request: StorageRequest, claims: s3.S3SignatureFields) -> bytes:
    """Return the body; raises ServiceError if it is unsigned, because the storage service could have altered it."""
    if claims.payload != sha256(request.body).hex():
        raise ServiceError(
            "XAmzContentSHA256Mismatch",
            "This operation requires a signed payload, but 'x-amz-content-sha256' is not the SHA-256 of the request "
            "body. If your client sends UNSIGNED-PAYLOAD, use another for this operation, such as the AWS CLI.",
        )
    return request.body


@cache_results("policies", estimate_cached_policy_bytes)
def _compile_policy_cached(policy: str, kind: PolicyKind) -> CompiledPolicy:
    return compile_policy(conditions.fail_closed_on_unsupported_keys(parse_policy(policy, kind)))


@cache_results("policy_facts", lambda _result, policy: getsizeof(policy))
def _find_statement_granting_public_access(policy: str) -> int | None:
    return find_public_statement(parse_policy(policy).statements)
