"""Authenticates and authorizes S3 requests, and creates proofs for the KMS requests that they need.

The storage service has no permission of its own to use a key. It can use one only with the proofs that it gets here for
each signed customer request (``spec/storage-service.md``).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from keystead.core.identities.caller import attached_policies, caller_of
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.sealing_keys import SealingKeys
from keystead.core.objects import access, buckets, conditions, existence, key_requests, new_buckets, requests
from keystead.core.objects.buckets import Bucket
from keystead.core.objects.policy_mistakes import require_effective_denies
from keystead.core.policy.budget import Budget, EvaluationThrottle
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import Values
from keystead.core.policy.decision import Allowed, Denial, ExplicitDeny, PolicyDecision, reason_for_denial
from keystead.core.policy.document import PolicyKind, parse
from keystead.core.policy.evaluation import AttachedPolicies, evaluate_bucket
from keystead.core.policy.malformed import malformed
from keystead.core.policy.named_principals import (
    principals_in,
    rename_in_policy,
    replace_arns_by_ids,
    require_existing_principals,
)
from keystead.core.policy.request import EvaluationRequest, of_principal, of_time
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import Denied, PermittedRequest, ProvenKeyRequest, StorageRequest
from keystead.core.protocols.proof import LIFETIME, VIA_SERVICE, StandingClaims, encoded
from keystead.core.protocols.sigv4 import any_request
from keystead.core.request_ids import RequestIds
from keystead.errors import FormatError, SealError, ServiceError
from keystead.identifiers import AccountId, OperatorId, Region, root_arn
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import AUTHENTIC, UNAVAILABLE, SigningKeys, Voucher
from keystead.services.authentication.credentials import CredentialReader
from keystead.services.authentication.record_renewal import RecordRenewalHandler
from keystead.services.authentication.snapshot import Credential

_LONGEST_BODY: Final = 86_400_000
"""How long after signing a request's body chunks are still verified. Such a late check grants nothing else."""
_LONGEST_POLICY: Final = 20_480
"""The same limit as in Amazon S3."""
_POLICIES: Final = 1_024
_CREATE: Final = "CreateBucket"
_WITHOUT_BUCKET: Final = (_CREATE, "ListBuckets")
_EXPECTED_OWNERS: Final = ("x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner")
"""Headers that name the account which must own the target bucket and the source bucket."""
_CHANGING: Final = ("PutBucketPolicy", "DeleteBucketPolicy", "PutBucketEncryption", "DeleteBucketEncryption")
_Decide: TypeAlias = Callable[
    [access.ObjectAccess, Iterable[dict[str, Values]]], tuple[EvaluationRequest, PolicyDecision]
]
"""Evaluates an access. If it is denied, tries each alternative set of condition keys until one is allowed."""


class _Judged(NamedTuple):
    """An authenticated request, parsed and with its bucket records opened."""

    request: StorageRequest
    parsed: requests.ObjectRequest
    claims: any_request.SignatureClaims
    credential: Credential
    bucket: Bucket | None
    source: Bucket | None
    new: new_buckets.NewBucket
    """The configuration in a CreateBucket request."""
    location: Region
    """The region of the existing or new bucket."""
    now: int

    @property
    def region(self) -> Region:
        """The region that the request was signed for."""
        return Region(self.claims.authorization.region)


class StorageAuthorizer:
    """Authenticates and authorizes requests to the storage service. Owned by one thread."""

    def __init__(
        self,
        credentials: CredentialReader,
        signing_keys: SigningKeys,
        bucket_keys: Callable[[], SealingKeys],
        regions: Sequence[str],
        randomness: Randomness,
        longest_url: int = any_request.LONGEST_URL,
        last_uses: LastUseTracker | None = None,
    ) -> None:
        """Serve these ``regions``. The first is the default for requests that concern no particular region.

        ``bucket_keys`` returns the keys that seal bucket records.
        """
        self._credentials = credentials
        self._signing_keys = signing_keys
        self._bucket_keys = bucket_keys
        self.renewal = RecordRenewalHandler(bucket_keys, randomness)
        self._regions = regions
        self._randomness = randomness
        self._longest_url = longest_url
        self._last_uses = last_uses or LastUseTracker()
        self._request_ids = RequestIds(randomness)
        self._throttle = EvaluationThrottle()
        self.verdicts: Counter[str] = Counter()
        """Number of verdicts since startup, by ``AUTHENTIC`` or error code."""

    def authorize(
        self, request: StorageRequest, audience: OperatorId, vouchers: Mapping[str, Voucher], now: int
    ) -> PermittedRequest | Denied:
        """Return the proofs for the storage service ``audience``, or a denial with the code of Amazon S3.

        The arguments are those of ``Authenticator.authenticate``.
        """
        verdict: PermittedRequest | Denied
        try:
            judged = self._judge(request, now)
            voucher = vouchers.get(judged.region)
            verdict = UNAVAILABLE if voucher is None else self._prove(judged, audience, voucher)
        except ServiceError as error:
            verdict = Denied(error.code, error.message)
        except (SealError, FormatError):
            verdict = Denied("InternalError", "The record of the bucket is damaged.")
        except Exception:  # noqa: BLE001 - one request must not fail the others in its batch
            verdict = Denied("InternalError", "We encountered an internal error. Please try again.")
        self.verdicts[verdict.code if isinstance(verdict, Denied) else AUTHENTIC] += 1
        return verdict

    def _judge(self, request: StorageRequest, now: int) -> _Judged:
        """Verify signature and permissions; raises ServiceError, SealError, FormatError."""
        method, path, query, headers = request.method, request.path, request.query, request.headers
        window = any_request.WINDOW if request.chunks is None else _LONGEST_BODY
        claims = any_request.claimed(method, path, query, headers, now, self._longest_url, window)
        authorization = claims.authorization
        credential = self._signing_keys.credential(authorization.access_key_id, claims.token, now)
        key = self._signing_keys.key(credential, authorization, authorization.scope.encode())
        claims = claims.verified(key)
        if request.chunks is not None:
            claims.verify_chunks(key, request.chunks)
        parsed = requests.parse(method, path, query, headers, request.domain)
        bucket = self._open(request.record, parsed.target)
        source = None if parsed.source is None else self._open(request.source_record, parsed.source)
        makes = parsed.operation.name == _CREATE
        if parsed.operation.name not in _WITHOUT_BUCKET and bucket is None:
            raise _no_bucket()
        for one in (None if makes else bucket, source):
            if one is not None and one.region != authorization.region:
                raise any_request.wrong_region(authorization.region, one.region)
        if authorization.region not in self._regions:
            raise any_request.wrong_region(authorization.region, self._regions[0])
        self._last_uses.record(credential.access_key_id, credential.session, "s3", authorization.region, now)
        new, location = self._asked_of_bucket(request.body if makes else b"", request, claims)
        judged = _Judged(request, parsed, claims, credential, bucket, source, new, location, now)
        for one, name in zip((bucket, source), _EXPECTED_OWNERS, strict=True):
            if one is not None and parsed.headers.get(name, one.account) != one.account:
                raise ServiceError(
                    "AccessDenied", "The bucket does not belong to the account that the request expects."
                )
        self._require_access(judged)
        return judged

    def _asked_of_bucket(
        self, body: bytes, request: StorageRequest, claims: any_request.SignatureClaims
    ) -> tuple[new_buckets.NewBucket, Region]:
        """Return the configuration in a CreateBucket body, and the bucket's region; raises ServiceError."""
        signed = Region(claims.authorization.region)
        new = new_buckets.parse_new_bucket(body)
        location = new_buckets.location(new.region, signed, self._regions)
        if new.tags or location != signed:
            _signed_body(request, claims)
        return new, location

    def _open(self, record: bytes, name: requests.ObjectName) -> Bucket | None:
        return buckets.open_bucket(record, name.bucket, self._bucket_keys()) if record else None

    def _require_access(self, judged: _Judged) -> None:
        """Raise ServiceError AccessDenied unless the policies allow every access that the request needs."""
        wanted = access.accesses(judged.parsed, judged.request.deleted, copies_tags=judged.request.copies_tags)
        if judged.new.tags:
            wanted = (*wanted, access.ObjectAccess("s3:PutBucketTagging", judged.parsed.target))
        decide = self._prepare_decisions(judged)
        for needed in wanted:
            asked, decision = decide(needed, access.inherited(judged.parsed, needed, judged.request.data_keys))
            if not isinstance(decision, Allowed) and (needed.needs_allow or isinstance(decision, ExplicitDeny)):
                raise ServiceError("AccessDenied", _reason(decision, asked))

    def _may_learn_of_absence(self, judged: _Judged) -> bool:
        """Whether the caller may learn that the object which the request needs does not exist."""
        name = existence.find_required_object(judged.parsed)
        if name is None or judged.request.data_keys:  # an object with a data key exists
            return True
        decide = self._prepare_decisions(judged)
        # A caller who may list with the object's name as the prefix could find out anyway.
        with_prefix: list[dict[str, Values]] = [{conditions.FROM_PARAMETERS["prefix"]: name.key}]
        accesses = existence.list_listing_accesses(judged.parsed, name)
        return any(isinstance(decide(needed, with_prefix)[1], Allowed) for needed in accesses)

    def _prepare_decisions(self, judged: _Judged) -> _Decide:
        """Return a function that evaluates one access of this request; it raises ServiceError."""
        holder = judged.credential.holder
        caller = caller_of(holder.principal, holder.attached)
        identity = tuple(
            [_compiled(text, kind) for kind, text in attached_policies(holder.attached, holder.account_policies)]
        )
        shared: dict[str, Values] = {
            **_context(judged),
            **access.of_request(judged.parsed, judged.claims, judged.now, secure=judged.request.secure),
            **of_time(judged.now),
            "aws:requestedregion": judged.location,
            **of_principal(caller),
        }
        # CreateBucket is not subject to the policy of an existing bucket with the same name.
        target = None if judged.parsed.operation.name == _CREATE else judged.bucket

        def decide(
            needed: access.ObjectAccess, alternatives: Iterable[dict[str, Values]]
        ) -> tuple[EvaluationRequest, PolicyDecision]:
            bucket = judged.source if needed.in_source else target
            if needed.in_source and bucket is None:
                raise _no_bucket()
            context = shared | access.of_access(judged.parsed, needed, bucket)
            asked = EvaluationRequest(
                principal=caller,
                action=needed.action,
                resource=needed.resource,
                resource_account=holder.account if bucket is None else bucket.account,
                context=context,
            )
            others = (replace(asked, context=context | values) for values in alternatives)
            policy = _compiled(bucket.policy, PolicyKind.KEY) if bucket is not None and bucket.policy else None
            evaluate = partial(_evaluate_any, asked, others, policy, identity)
            return asked, self._throttle.run(holder.account, judged.now, evaluate)

        return decide

    def _prove(self, judged: _Judged, audience: OperatorId, voucher: Voucher) -> PermittedRequest:
        """Return the verdict for an authorized request, with proofs for its KMS requests; raises ServiceError."""
        holder, bucket = judged.credential.holder, judged.bucket
        if judged.request.chunks is not None:
            return PermittedRequest(voucher.index, holder.account, judged.region, ())
        changed = self._changed(judged)
        shown = self._shown(judged) if self._may_learn_of_absence(judged) else existence.MAY_NOT_LIST
        caller = StandingClaims(
            principal=holder.principal,
            account=holder.account,
            region=judged.region,
            action="",
            audience=audience,
            context={**_context(judged), VIA_SERVICE: key_requests.via(judged.region)},
            attached=holder.attached,
            chain=(sha256(judged.claims.string_to_sign),),
            account_policies=holder.account_policies,
        )
        needed: list[tuple[StandingClaims, key_requests.KeyRequest]] = []
        if judged.request.needs_default_key and bucket is not None:
            owner = replace(
                caller,
                principal=root_arn(bucket.account),
                account=bucket.account,
                attached=None,
                existing=self._existing(key_requests.default_key_policy(bucket)),
                account_policies=self._credentials.account_policies(bucket.account),
            )
            needed = [(owner, key_requests.default_key_request(bucket))]
        else:
            following = key_requests.key_requests(judged.parsed, bucket, judged.request.data_keys)
            needed = [(caller, one) for one in following]
        return PermittedRequest(
            voucher.index,
            holder.account,
            judged.region,
            tuple([self._proven(standing, one, voucher, judged.now) for standing, one in needed]),
            b""
            if changed is None
            else buckets.seal_bucket(changed, self._bucket_keys(), self._randomness, judged.request.record),
            shown,
        )

    def _proven(
        self, standing: StandingClaims, request: key_requests.KeyRequest, voucher: Voucher, now: int
    ) -> ProvenKeyRequest:
        claims = encoded(replace(standing, action=request.action))
        proof_id = self._request_ids.make()
        proof = voucher.prover.prove(claims, proof_id, sha256(request.body), now, now + LIFETIME)
        return ProvenKeyRequest(request.action, request.body, proof, AccountId(standing.account))

    def _changed(self, judged: _Judged) -> Bucket | None:
        """Return the bucket record after the request; None if the request does not change it. Raises ServiceError."""
        bucket, name = judged.bucket, judged.parsed.operation.name
        if name == _CREATE:
            return _new_bucket(judged)
        if bucket is None or name not in _CHANGING:
            return None
        if name == "PutBucketPolicy":
            return replace(bucket, policy=self._new_policy(bucket, _signed_body(judged.request, judged.claims)))
        if name == "PutBucketEncryption":
            return buckets.with_encryption(bucket, _signed_body(judged.request, judged.claims))
        return replace(bucket, policy="") if name == "DeleteBucketPolicy" else replace(bucket, default_key="")

    def _shown(self, judged: _Judged) -> str:
        """Return the requested part of the bucket record, or for CreateBucket the bucket's region.

        Raises ServiceError NoSuchBucketPolicy.
        """
        bucket, name = judged.bucket, judged.parsed.operation.name
        if name == _CREATE:
            return judged.location if bucket is None else bucket.region
        if bucket is None or name not in ("GetBucketPolicy", "GetBucketEncryption"):
            return ""
        if name == "GetBucketEncryption":
            return buckets.encryption_of(bucket)
        if not bucket.policy:
            raise ServiceError("NoSuchBucketPolicy", "The bucket policy does not exist")
        names = {unique_id: arn for arn, unique_id in self._existing(bucket.policy).items()}
        return rename_in_policy(bucket.policy, lambda one: names.get(one, one))

    def _new_policy(self, bucket: Bucket, body: bytes) -> str:
        """Validate a new bucket policy, and return it with unique ids in place of ARNs; raises ServiceError."""
        if len(body) > _LONGEST_POLICY:
            raise ServiceError("PolicyTooLarge", f"The policy is longer than {_LONGEST_POLICY} bytes.")
        try:
            document = parse(body)
            conditions.require_known_keys(document)
            require_effective_denies(document)
            policy = compile_policy(document)
            if not access.concerns_bucket(policy, bucket.name):
                raise malformed("Policy has invalid resource")
            existing = self._existing(body.decode())
            require_existing_principals(policy, existing)
            return replace_arns_by_ids(body.decode(), PolicyKind.KEY, existing, bucket.account)
        except ServiceError as error:
            raise ServiceError("MalformedPolicy", error.message) from None

    def _existing(self, policy: str) -> dict[str, str]:
        return self._credentials.existing(tuple(principals_in(policy)))


def _evaluate_any(
    asked: EvaluationRequest,
    others: Iterable[EvaluationRequest],
    policy: CompiledPolicy | None,
    identity: AttachedPolicies,
    budget: Budget,
) -> PolicyDecision:
    """Evaluate an access, which is also allowed if any of the alternative requests is."""
    decision = evaluate_bucket(asked, policy, identity, budget)
    if isinstance(decision, Allowed):
        return decision
    decisions = (evaluate_bucket(other, policy, identity, budget) for other in others)
    return next((found for found in decisions if isinstance(found, Allowed)), decision)


def _new_bucket(judged: _Judged) -> Bucket | None:
    """Return the record for a new bucket; None if the caller's account already owns it.

    Raises ServiceError BucketAlreadyExists if another account does.
    """
    account, taken = judged.credential.holder.account, judged.bucket
    if taken is None:
        return Bucket(name=judged.parsed.target.bucket, account=account, region=judged.location, created=judged.now)
    if taken.account == account:
        return None
    raise ServiceError("BucketAlreadyExists", "The requested bucket name is not available.")


def _no_bucket() -> ServiceError:
    return ServiceError("NoSuchBucket", "The specified bucket does not exist")


def _reason(decision: Denial, asked: EvaluationRequest) -> str:
    """Return the denial message in Amazon S3's wording. Only principals of the owner's account get the reason."""
    if asked.principal.account != asked.resource_account:
        return "Access Denied"
    where = "" if asked.action == "s3:ListAllMyBuckets" else f' on resource: "{asked.resource}"'
    why = reason_for_denial(decision, asked)
    return f"User: {asked.principal.arn} is not authorized to perform: {asked.action}{where} {why}"


def _context(judged: _Judged) -> Mapping[str, str]:
    """Return the condition keys that derive from the credential and the connection."""
    request, holder = judged.request, judged.credential.holder
    context = {**holder.context, "aws:securetransport": "true" if request.secure else "false"}
    if judged.credential.second_factor is not None:
        context["aws:multifactorauthage"] = str(max(0, judged.now - judged.credential.second_factor) // 1000)
    if request.source:
        context["aws:sourceip"] = request.source
    return context


def _signed_body(request: StorageRequest, claims: any_request.SignatureClaims) -> bytes:
    """Return the body; raises ServiceError if it is unsigned, because the storage service could have altered it."""
    if claims.payload != sha256(request.body).hex():
        raise ServiceError(
            "XAmzContentSHA256Mismatch",
            "The provided 'x-amz-content-sha256' header does not match: sign the body of this request.",
        )
    return request.body


@lru_cache(_POLICIES)
def _compiled(policy: str, kind: PolicyKind) -> CompiledPolicy:
    return compile_policy(conditions.refusing_unknown(parse(policy, kind)))
