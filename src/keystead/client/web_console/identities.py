"""Reads all that IAM shows of the policies of an account's users and roles, and notes what it does not show."""

import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple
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
_MAX_DENIALS_PER_ACTION: Final = 5
"""Each denial is audited, and after the first 60 the service answers only one per second."""
MAX_IDENTITIES_ALWAYS_READ: Final = 25
MAX_READING_AGE_MS: Final = 5 * 60_000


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


class AccountReading(NamedTuple):
    """The users and roles of an account, as far as they could be read."""

    time: int
    """When the reading began, in milliseconds."""
    identities: Sequence[Identity]
    policies: tuple[ManagedPolicy, ...]
    unread: Sequence[Unread]


class AccountCache:
    """Shares the readings of a large account among the pages of its keys. Several threads may use it.

    Each user or role costs about four requests, and the whole account may send 50 per second. A reading for each page
    would take ever longer while someone browses, and would throttle the account's other users of IAM.
    """

    def __init__(self, connect: Callable[[], IamClient], now: Callable[[], int]) -> None:
        self._connect, self._now = connect, now
        self._lock = threading.Lock()
        self._last: AccountReading | None = None

    def read(self, *, must_be_new: bool) -> tuple[AccountReading, bool]:
        """Return a reading, and whether it was made for an earlier call."""
        known = self._last
        with self._lock:
            last = self._last
            # Whoever has waited for a reading also shares its failure, or timeouts would add up.
            if last is not None and not must_be_new and (last is not known or self._is_worth_keeping(last)):
                return last, True
            reader, time = AccountReader(self._connect), self._now()
            identities = list(reader.read_identities())
            self._last = AccountReading(time, identities, reader.policies, reader.unread)
            return self._last, False

    def _is_worth_keeping(self, reading: AccountReading) -> bool:
        is_recent = 0 <= self._now() - reading.time <= MAX_READING_AGE_MS
        return is_recent and len(reading.identities) > MAX_IDENTITIES_ALWAYS_READ


class AccountReader:
    """Reads one account once. Unlike ``access list --iam``, it needs tags and boundaries, but no access keys."""

    def __init__(self, connect: Callable[[], IamClient]) -> None:
        self._connect = connect
        self._denials = Counter[str]()
        self._failure: Unread | None = None
        self._policies: dict[str, ManagedPolicy | None] = {}

    @property
    def policies(self) -> tuple[ManagedPolicy, ...]:
        """The managed policies of the identities that were read."""
        return tuple(filter(None, self._policies.values()))

    @property
    def unread(self) -> list[Unread]:
        """The missing permissions, and the failure that has ended the reading."""
        missing = ", ".join(f"iam:{action}" for action in sorted(self._denials))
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
        if self._denials[action] >= _MAX_DENIALS_PER_ACTION:
            return None
        try:
            return send()
        except errors.ServiceError as error:
            if error.code == "AccessDenied":
                self._denials[action] += 1
            elif error.code != "NoSuchEntity":  # it was deleted after it had been listed
                raise
            return None
