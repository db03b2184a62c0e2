"""Reads all that IAM shows of the policies of an account's users and roles, and notes what it does not show."""

import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final
from urllib.parse import unquote

from msgspec.structs import replace

from keystead import errors
from keystead.client.connection import choose_data_directory, read_profile
from keystead.client.iam_client import IamClient, verify_identity_endpoint
from keystead.client.kms_client import KmsClient
from keystead.client.profile import is_same_address
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import Identity
from keystead.host.client_options import ConnectionOptions
from keystead.output.coverage import Unread

_PERMISSION_ADVICE: Final = "ask for iam:List*, iam:GetUser*, iam:GetRole* and iam:GetPolicy*"


def connect_to_iam(options: ConnectionOptions, client: KmsClient) -> IamClient:
    """Return a client of the identity service with the credentials of ``client``; raises OperatorError."""
    profile = read_profile(options.profile)
    url = profile.find_endpoint("iam")
    if profile.credentials is None and sys.platform == "linux":  # the client is the root user of a data directory
        from keystead.client.local_host import read_identity_url  # noqa: PLC0415 - needs Linux

        url = read_identity_url(choose_data_directory(options))
    if url is None or is_same_address(url, client.endpoint):
        raise errors.NotFoundError(
            "your profile names none, or the installation runs none",
            "set AWS_ENDPOINT_URL_IAM to its URL; see docs/how-to/identity-service.md",
        )
    return client.connect_to(IamClient, verify_identity_endpoint(url, client.endpoint, client.ca_bundle or ""))


class AccountReader:
    """Reads one account once. Unlike ``access list --iam``, it needs tags and boundaries, but no access keys."""

    def __init__(self, connect: Callable[[], IamClient]) -> None:
        self._connect = connect
        self._denied_actions: set[str] = set()
        self._failure: Unread | None = None
        self._policies: dict[str, ManagedPolicy | None] = {}

    @property
    def policies(self) -> tuple[ManagedPolicy, ...]:
        """The managed policies of the identities that were read."""
        return tuple(filter(None, self._policies.values()))

    @property
    def unread(self) -> list[Unread]:
        """The missing permissions, and the failure that has ended the reading."""
        missing = ", ".join(f"iam:{action}" for action in sorted(self._denied_actions))
        denial = Unread(f"IAM has denied you {missing}", _PERMISSION_ADVICE) if missing else None
        return list(filter(None, [denial, self._failure]))

    def read_identities(self) -> Iterator[Identity]:
        """Yield the users and roles, each with the parts that could be read."""
        try:
            iam = self._connect()
            for noun in ("User", "Role"):
                for entry in self._list(iam, f"List{noun}s", f"{noun}s"):
                    yield self._read_identity(iam, noun, entry)
        except errors.OperatorError as error:
            self._failure = Unread(f"the identity service could not be asked: {error.problem}", error.next_step)
        except errors.ServiceError as error:
            self._failure = Unread(f"the identity service rejected a request: {error}", "check your credentials")

    def _read_identity(self, iam: IamClient, noun: str, summary: Mapping[str, Any]) -> Identity:
        owner = {f"{noun}Name": summary[f"{noun}Name"]}
        entry = self._get(iam, f"Get{noun}", **owner).get(noun, summary)
        inline = {
            name: unquote(found["PolicyDocument"])
            for name in map(str, self._list(iam, f"List{noun}Policies", "PolicyNames", **owner))
            if (found := self._get(iam, f"Get{noun}Policy", **owner, PolicyName=name))
        }
        attached = self._list(iam, f"ListAttached{noun}Policies", "AttachedPolicies", **owner)
        # An unread policy is left out. It would otherwise count as denying everything, and hide the principal.
        identity = Identity(
            entry["Arn"],
            entry[f"{noun}Id"],
            policies=tuple(inline.values()),
            policy_names=tuple(inline),
            managed=tuple(policy["PolicyArn"] for policy in attached if self._read_policy(iam, policy["PolicyArn"])),
            tags={tag["Key"]: tag["Value"] or "" for tag in entry.get("Tags", ())},
            trust=unquote(entry.get("AssumeRolePolicyDocument", "")),
        )
        boundary = entry.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn")
        return replace(identity, boundary=boundary) if boundary and self._read_policy(iam, boundary) else identity

    def _read_policy(self, iam: IamClient, arn: str) -> ManagedPolicy | None:
        if arn not in self._policies:
            self._policies[arn] = None
            policy = self._get(iam, "GetPolicy", PolicyArn=arn).get("Policy")
            found = policy and self._get(iam, "GetPolicyVersion", PolicyArn=arn, VersionId=policy["DefaultVersionId"])
            if found:
                version = PolicyVersion(1, unquote(found["PolicyVersion"]["Document"]), created=0)
                self._policies[arn] = ManagedPolicy(arn, arn, (version,), default=1, newest=1)
        return self._policies[arn]

    def _get(self, iam: IamClient, action: str, **members: str) -> dict[str, Any]:
        return self._attempt(action, lambda: iam.request(action, **members)) or {}

    def _list(self, iam: IamClient, action: str, member: str, **members: str) -> list[dict[str, Any]]:
        return self._attempt(action, lambda: iam.list_all(action, member, **members)) or []

    def _attempt[T](self, action: str, send: Callable[[], T]) -> T | None:
        try:
            return send()
        except errors.ServiceError as error:
            if error.code == "AccessDenied":
                self._denied_actions.add(action)
            elif error.code != "NoSuchEntity":  # it was deleted after it had been listed
                raise
            return None
