"""Lets the access commands read and write principals through the IAM API, with the caller's own permissions."""

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from msgspec.structs import replace

from keystead import errors
from keystead.client.access.access_key_usage import AccessKeyUsage
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.access.key_revocation import ACCESS_KEY_ID_PATTERN
from keystead.client.access.key_search import search_through_front_end
from keystead.client.access.profiles import read_certificates, remove_access_key
from keystead.client.access.store import (
    UNREAD_ACCOUNTS,
    UNREAD_LIMITS,
    UNREAD_ROLES,
    Change,
    KeyDeletion,
    KeySearch,
    Outcome,
    Part,
)
from keystead.client.connection import read_profile, require_configured_endpoint
from keystead.client.iam_client import IamClient, verify_identity_endpoint
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.client.profile import suggest_setup
from keystead.client.profile_file import Profile
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.roles import RoleChains
from keystead.core.identities import principals
from keystead.core.identities.iam_steps import IamStep, plan_iam_steps
from keystead.core.identities.last_used import LastUse
from keystead.core.identities.principals import AccessKey, Identities, Identity, LongTermKey
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.store_reports import CONFIRMED_WITHIN_PARAMETER, UNCONFIRMED_MEMBER
from keystead.host.advice import format_command, format_remote_command
from keystead.host.arguments import parse_time
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.terminal import ExitStatus, print_message
from keystead.host.waiting import poll
from keystead.identifiers import root_arn
from keystead.output.coverage import Unread
from keystead.output.progress import show_progress_on_terminal

_KINDS: Final = ("user", "role")
_CREATE_ACCESS_KEY: Final = IamStep("CreateAccessKey")
_CONFIRMATION_SECONDS: Final = 5.0
_TRANSIENT_CODES: Final = ("InternalFailure", "ServiceFailure", "ServiceUnavailable", "Throttling")
_PERMISSION_ADVICE: Final = "get the permissions in docs/how-to/identity-service.md#appoint-an-administrator"
_ADVICE_BY_CODE: Final = {
    "AccessDenied": _PERMISSION_ADVICE,
    "EntityAlreadyExists": "write the name with the path and the case that it has",
    "LimitExceeded": "see docs/how-to/users-and-roles.md#quotas",
}


class IamStore:
    """An ``AccessStore`` for the caller's account. It never reads a data directory."""

    def __init__(self, options: ConnectionOptions, ca_bundle: Path | None) -> None:
        """Check the endpoint, and find out who the caller is; raises OperatorError."""
        self._profile = profile = read_profile(options.profile)
        if profile.credentials is None:
            raise errors.NotFoundError("--iam needs AWS credentials, and there are none", suggest_setup())
        self.region = options.region
        self._front_end, region = require_configured_endpoint(profile, options, suggest_setup())
        self._ca_bundle = str(ca_bundle or profile.ca_bundle or "")
        url = verify_identity_endpoint(profile.find_endpoint("iam"), self._front_end, self._ca_bundle)
        self._iam = self._connect(IamClient, url, region)
        account = self._iam.get_caller_identity().account
        self._root = Identity(root_arn(account), account)
        self._needed: Sequence[Part] = ()
        self._unread: dict[Unread, Part] = {}

    def read_identities(self, name: str | None, *needed: Part) -> Identities:
        """Return the root user without its parts, and the users and roles with this name, or all."""
        self._needed = needed
        try:
            entries = list(self._list_entries() if name is None else self._find_entries(name))
            counted = show_progress_on_terminal(entries, lambda done: f"read {done} of {len(entries)} users and roles")
            return (self._root, *map(self._read_identity, counted))
        except errors.ServiceError as error:
            raise _convert_error(error) from None

    def list_unread(self, *parts: Part) -> list[Unread]:
        """Return where reading these parts has been denied."""
        return [unread for unread, part in self._unread.items() if part in parts]

    def read_callers(self, identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Return only the inline policies. They are not read again, because another host may lag by a second."""
        unlisted = ["managed policies"] if self.list_unread("managed policies") else []
        left_out = [*identity.managed, *unlisted, UNREAD_ROLES, UNREAD_LIMITS]
        return self._build_directory([identity]), left_out

    def read_reachable_callers(self, identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Also read the managed policies, and the roles of the account that the principal can assume."""
        known = set(self._unread)
        left_out = [unread.what for unread in self.list_unread("managed policies")]
        callers = {identity.arn: identity}
        try:
            callers[identity.arn] = self._inline_managed_policies(identity)
            self._add_reachable_roles(callers, identity.arn)
        except errors.ServiceError, errors.OperatorError:  # must not look like a failed revocation
            left_out.append(UNREAD_ROLES)
        left_out += (unread.what for unread in self._unread if unread not in known)
        return self._build_directory(callers.values()), [*left_out, UNREAD_ACCOUNTS, UNREAD_LIMITS]

    def _add_reachable_roles(self, callers: dict[str, Identity], arn: str) -> None:
        entries = {entry["Arn"]: entry for entry in self._iam.list_all("ListRoles", "Roles")}
        roles = {role: _build_bare_identity(entry) for role, entry in entries.items()}
        # The policies of a role can lead to further roles.
        while reached := set(RoleChains(self._build_directory((roles | callers).values())).list_roles(arn)) - set(
            callers
        ):
            for role in sorted(reached):
                callers[role] = self._inline_managed_policies(self._read_identity(entries[role]))

    def _inline_managed_policies(self, identity: Identity) -> Identity:
        policies = {**identity.inline_policies, **self.read_managed_policies(identity)}
        return replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))

    def _build_directory(self, identities: Iterable[Identity]) -> CallerDirectory:
        stored = IdentityStore((self._root, *(replace(identity, managed=()) for identity in identities)))
        return CallerDirectory(stored, HostClock().now())

    def search_keys(self, search: KeySearch) -> tuple[list[KeyFacts], list[str]]:
        """Read the keys as the caller, who sees only those of its own account."""

        def open_own_lookup(account: str, region: str) -> KeyLookup:
            if account != self._root.account:
                raise errors.ForbiddenError(f"the account {account} is not yours", "run the command on the host")
            return self.open_lookup(account, region)

        return search_through_front_end(open_own_lookup, search)

    def read_managed_policies(self, identity: Identity) -> Mapping[str, str]:
        """Return the default version of each managed policy that the caller may read."""
        texts = {}
        for arn in identity.managed:
            try:
                version = self._iam.request("GetPolicy", PolicyArn=arn)["Policy"]["DefaultVersionId"]
                found = self._iam.request("GetPolicyVersion", PolicyArn=arn, VersionId=version)["PolicyVersion"]
            except errors.ServiceError as error:  # must not prevent the rest of a revocation
                self._unread[Unread(f"{arn} stays attached, and was not read: {error}", _PERMISSION_ADVICE)] = (
                    "managed policies"
                )
            else:
                texts[arn] = unquote(found["Document"])
        return texts

    def find_keys_that_name(self, _identity: Identity) -> tuple[list[KeyFacts], list[str]]:
        """Return none, because only the host can search all key policies."""
        return [], ["the policies and grants of other keys"]

    def read_usage(self, keys: Iterable[LongTermKey]) -> AccessKeyUsage:
        """Return the last uses of these access keys."""
        uses, unread = {}, set()
        for key in show_progress_on_terminal(keys, "read the last use of {} access keys".format):
            try:
                use = self._iam.request("GetAccessKeyLastUsed", AccessKeyId=key.id)["AccessKeyLastUsed"]
            except errors.ServiceError:  # must not prevent a revocation
                unread.add(key.id)
                continue
            if "LastUsedDate" in use:
                uses[key.id] = LastUse(parse_time(use["LastUsedDate"]), use["ServiceName"], use["Region"])
        return AccessKeyUsage(uses, HostClock().now(), frozenset(unread))

    def open_lookup(self, account: str, region: str | None = None) -> KeyLookup:
        """Return the keys as the caller sees them."""
        client = self._connect(KmsClient, self._front_end, region or self._iam.region)
        return KeyLookup(client.endpoint, client.region, account, lambda: client)

    def prepare_profile(self, name: str, region: str) -> Profile:
        """Return a profile with the caller's own endpoints and certificates."""
        services = dict.fromkeys(("sts", "iam"), self._iam.endpoint)
        storage = self._profile.find_endpoint("s3")
        if storage and storage != self._front_end:
            services["s3"] = storage
        uses_tls = any(url.lower().startswith("https:") for url in (self._front_end, *services.values()))
        certificates = read_certificates(self._ca_bundle) if uses_tls else b""
        return Profile(name=name, region=region, endpoint=self._front_end, services=services, certificates=certificates)

    def list_deleted_access_keys(self, _user: Identity) -> list[str]:
        """Return nothing, because IAM does not tell."""
        return []

    def is_revoked(self, profile: Profile) -> bool:
        """Ask with the profile's own access key, because it may belong to a namesake in another account."""
        if not self.read_usage([LongTermKey(profile.access_key_id, b"")]).unread:  # it exists, but may be inactive
            return False
        credentials = build_credentials(profile.access_key_id, profile.secret_access_key)
        try:
            self._connect(IamClient, self._iam.endpoint, self._iam.region, credentials).request("GetUser")
        except errors.ServiceError as error:
            return error.code == "InvalidClientTokenId"
        return False

    def name_installation(self) -> str:
        """Return the identity service's URL."""
        return self._iam.endpoint

    def confirm_removal(self, _name: str) -> Outcome | None:
        """Return none, because IAM does not tell."""
        return None

    def may_be_access_key(self, word: str) -> bool:
        """Judge by the form, because IAM hides the access keys of other accounts."""
        return ACCESS_KEY_ID_PATTERN.fullmatch(word) is not None

    def delete_access_keys(self, key_ids: Sequence[str]) -> KeyDeletion:
        """Delete access keys of the account's users. IAM does not tell a deleted one from one that never existed."""
        owners = {key_id: self._find_owner(key_id) for key_id in key_ids}
        keys = [key for owner in owners.values() for key in owner.keys if key.id in owners]
        warnings = self.read_usage(set(keys)).list_warnings(dict.fromkeys(keys))
        outcomes = [
            self.apply(Change(arn=owners[key_id].arn, event="revoke", decide=partial(remove_access_key, key_id)))
            for key_id in sorted(owners, key=self._profile.credentials.access_key.__eq__)  # the caller's own is last
        ]
        if not all(outcome.has_asked_other_hosts for outcome in outcomes):
            warnings.append("not checked: whether every host has the change")
        arns = {key_id: owner.arn for key_id, owner in owners.items()}
        return KeyDeletion(arns, warnings, self._iam.endpoint, max(outcome.status for outcome in outcomes))

    def _find_owner(self, key_id: str) -> Identity:
        on_host = f"on the host, run: {format_remote_command('access', 'revoke', key_id)}"
        try:
            name = self._iam.request("GetAccessKeyLastUsed", AccessKeyId=key_id).get("UserName")
        except errors.ServiceError as error:
            if error.code != "AccessDenied":
                raise _convert_error(error) from None
            raise errors.NotFoundError(
                f"nothing was revoked, because your account has no access key {key_id} that you may look up",
                f"it may already be gone, be mistyped, or belong to another account; to find out, {on_host}",
                details=("the lookup needs the permission iam:GetAccessKeyLastUsed",),
            ) from None
        if not name:
            raise errors.ForbiddenError(f"nothing was revoked, because {key_id} belongs to the root user", on_host)
        return self.read_identities(f"user/{name}", "access keys")[-1]

    def apply(self, change: Change) -> Outcome:
        """Read the principal again, decide, and send the difference."""
        identities = self.read_identities(change.arn, *self._needed)
        if change.may_create:
            identities += (Identity(change.arn, ""),)
        before = principals.find_identity(identities, change.arn)
        steps = list(plan_iam_steps(before, change.decide(before), self._profile.credentials.access_key))
        if change.adds_access_key:
            principals.require_room_for_access_key(before)
            if before.keys:  # IAM tells ages in whole seconds, and retire must know which access key is older
                time.sleep(1)
            steps.append(_CREATE_ACCESS_KEY)  # last, so that no later failure loses its secret
        created = self._send_steps(before, steps).get("AccessKey", {})
        key = AccessKey(created.get("AccessKeyId", ""), created.get("SecretAccessKey", "").encode())
        outcome = Outcome(
            before, key, self._iam.endpoint, is_remote=True, has_asked_other_hosts=False, has_changed=bool(steps)
        )
        # Also if nothing has changed: an administrator may repeat a command to see whether it has arrived.
        return self._confirm(outcome) if change.is_revocation else outcome

    def _confirm(self, outcome: Outcome) -> Outcome:
        """Name the hosts that do not confirm a revocation in time, and return the outcome with its status."""
        try:
            lacking = self._wait_for_hosts(outcome.before)
        except (errors.ServiceError, errors.OperatorError) as error:
            # The caller has ended its own access. The result says what was not checked.
            if not isinstance(_convert_error(error), errors.UnreachableError):
                return outcome
            print_message(f"warning: the change is stored, but whether every host has it is unknown: {error}")
            return replace(outcome, status=ExitStatus.WAITING)
        if lacking:
            print_message(
                f"warning: the change is stored, but not confirmed by {', '.join(sorted(lacking))}",
                "what it revokes may still work there. A stopped host gets the change after it starts; "
                f"on a running one, see {format_remote_command('status')}",
            )
        return replace(outcome, has_asked_other_hosts=True, status=ExitStatus.WAITING if lacking else ExitStatus.DONE)

    def _wait_for_hosts(self, identity: Identity) -> set[str]:
        """Return the authentication services that do not confirm in time all that has been stored until now."""
        stored_at = time.monotonic()

        def ask() -> set[str]:
            age = {CONFIRMED_WITHIN_PARAMETER: int((time.monotonic() - stored_at) * 1000)}
            response = self._iam.request(f"Get{identity.kind.title()}", **_name_principal(identity), **age)
            return set(response[UNCONFIRMED_MEMBER])

        lacking: set[str] = set()
        answers = (ask() for _ in poll(_CONFIRMATION_SECONDS, interval_seconds=0.5))
        # Only what every answer lacks counts, because a service that has confirmed may lack a later change by now.
        for lacking in accumulate(answers, set.intersection):
            if not lacking:
                break
        return lacking

    def _send_steps(self, identity: Identity, steps: Sequence[IamStep]) -> dict[str, Any]:
        """Return the last response."""
        response = {}
        for index, step in enumerate(steps):
            try:
                response = self._iam.request(step.operation, **_name_principal(identity), **step.members)
            except (errors.ServiceError, errors.OperatorError, KeyboardInterrupt) as failure:
                cause = _convert_error(failure)
                if step is _CREATE_ACCESS_KEY and isinstance(cause, errors.UnreachableError):
                    cause.next_step = self._delete_lost_access_key(identity)
                raise _explain_stop(identity, steps[:index], steps[index:], cause) from None
        return response

    def _delete_lost_access_key(self, user: Identity) -> str:
        """Delete an access key whose secret has not arrived, so that a repetition creates one. Return the advice."""
        try:
            for key in set(self._read_access_keys(user)) - set(user.keys):
                self._iam.request("DeleteAccessKey", **_name_principal(user), AccessKeyId=key.id)
                return f"the new access key {key.id} was deleted again, because its secret was lost"
        except errors.ServiceError, errors.OperatorError:
            return (
                f"if {format_command('access', 'list', user.arn)} shows a new access key, nobody has its secret, "
                f"so first run: aws iam delete-access-key --user-name {user.name[2]} --access-key-id ID"
            )
        return "no new access key is listed"

    def _connect(self, kind: type[KmsClient], url: str, region: str, credentials: object = None) -> KmsClient:
        credentials = credentials or self._profile.credentials
        version = self._profile.choose_signature_version()
        return kind(
            url, region, credentials, signature_version=version, ca_bundle=self._ca_bundle, user_agent="keystead-access"
        )

    def _list_entries(self) -> Iterator[Mapping[str, Any]]:
        yield from self._iam.list_all("ListUsers", "Users")
        yield from self._iam.list_all("ListRoles", "Roles")

    def _find_entries(self, name: str) -> Iterator[Mapping[str, Any]]:
        resource = name.removeprefix(self._root.arn.removesuffix("root"))
        # IAM takes only a name, so it would change the namesake in the caller's account.
        if resource.startswith("arn:"):
            raise errors.ForbiddenError(
                f"{name} is not in your account, {self._root.account}", "use a --profile of the principal's account"
            )
        kinds = [kind for kind in _KINDS if "/" not in resource or resource.startswith(f"{kind}/")]
        for noun in map(str.title, kinds):
            try:
                yield self._iam.request(f"Get{noun}", **{f"{noun}Name": resource.rpartition("/")[2]})[noun]
            except errors.ServiceError as error:
                if error.code == "AccessDenied" and len(kinds) > 1:
                    advice = f"{_PERMISSION_ADVICE}; if you manage only users or roles, write user/NAME or role/NAME"
                    raise errors.ForbiddenError(f"cannot look up {name}: {error}", advice) from None
                if error.code != "NoSuchEntity":
                    raise

    def _read_identity(self, entry: Mapping[str, Any]) -> Identity:
        identity = _build_bare_identity(entry)
        noun, owner = identity.kind.title(), _name_principal(identity)
        policies = {}
        with self._note_denial("inline policies", f"the inline policies of {identity.arn}"):
            for name in map(str, self._iam.list_all(f"List{noun}Policies", "PolicyNames", **owner)):
                with self._note_denial("inline policies", f"the policy {name} of {identity.arn}"):
                    policy = self._iam.request(f"Get{noun}Policy", **owner, PolicyName=name)
                    policies[name] = unquote(policy["PolicyDocument"])
        with self._note_denial("managed policies", f"the managed policies of {identity.arn}"):
            attached = self._iam.list_all(f"ListAttached{noun}Policies", "AttachedPolicies", **owner)
            identity = replace(identity, managed=tuple(policy["PolicyArn"] for policy in attached))
        if identity.kind == "user":
            with self._note_denial("access keys", f"the access keys of {identity.arn}"):
                identity = replace(identity, keys=tuple(self._read_access_keys(identity)))
        return replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))

    def _read_access_keys(self, user: Identity) -> Iterator[LongTermKey]:
        for entry in self._iam.list_all("ListAccessKeys", "AccessKeyMetadata", **_name_principal(user)):
            created = parse_time(entry["CreateDate"]) if "CreateDate" in entry else 0
            yield LongTermKey(entry["AccessKeyId"], b"", created, active=entry["Status"] == "Active")

    @contextmanager
    def _note_denial(self, part: Part, what: str) -> Iterator[None]:
        try:
            yield
        except errors.ServiceError as error:
            if error.code == "AccessDenied" and part not in self._needed:
                self._unread[Unread(f"you may not read {what}", _PERMISSION_ADVICE)] = part
            elif error.code != "NoSuchEntity":  # it was deleted after it had been listed
                raise


def _build_bare_identity(entry: Mapping[str, Any]) -> Identity:
    """Return a user or role without the parts that need requests of their own."""
    tags = {tag["Key"]: tag["Value"] or "" for tag in entry.get("Tags", ())}
    trust = unquote(entry.get("AssumeRolePolicyDocument", ""))
    return Identity(entry["Arn"], entry.get("UserId") or entry["RoleId"], tags=tags, trust=trust)


def _name_principal(identity: Identity) -> dict[str, str]:
    return {f"{identity.kind.title()}Name": identity.name[2]}


def _convert_error(error: errors.ServiceError | errors.OperatorError | KeyboardInterrupt) -> errors.OperatorError:
    """Return UnreachableError if the request may have taken effect."""
    if isinstance(error, errors.OperatorError):
        return error
    if isinstance(error, KeyboardInterrupt):
        return errors.UnreachableError("the command was interrupted", "nothing was undone")
    if error.code in _TRANSIENT_CODES:
        return errors.UnreachableError(f"the identity service failed: {error}", "wait a moment")
    advice = _ADVICE_BY_CODE.get(error.code, "check the name and your credentials")
    return errors.ForbiddenError(f"the identity service rejected the request: {error}", advice)


def _explain_stop(
    identity: Identity, done: Sequence[IamStep], left: Sequence[IamStep], cause: errors.OperatorError
) -> errors.OperatorError:
    is_uncertain = isinstance(cause, errors.UnreachableError)
    if not done and not is_uncertain:
        return type(cause)(f"nothing was changed: {cause.problem}", cause.next_step)
    uncertain = left[:1] if is_uncertain else ()
    groups = {"done": done, "perhaps done": uncertain, "not done": left[len(uncertain) :]}
    details = [f"{state}: {step}" for state, steps in groups.items() for step in steps]
    # The exit status of a refusal would promise that nothing was changed.
    kind = errors.UnreachableError if is_uncertain else errors.OperatorError
    return kind(
        f"the change to {identity.arn} is not complete: {cause.problem}",
        "repeat the command to complete it",
        details=(*details, cause.next_step),
    )
