"""Reads a key's policy, grants, tags and aliases through the front end, and notes what could not be read."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import msgspec

from keystead import errors
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.key_names import expand_key_name
from keystead.client.kms_client import KmsClient
from keystead.core.access.keys import KeyFacts
from keystead.core.operations.paging import encode_marker
from keystead.core.policy.document import parse_policy
from keystead.core.policy.grants import ContextConstraint, Grant
from keystead.core.policy.principals import parse_grant_principal
from keystead.core.protocols.aws_json.extension import SEARCH_KEYS_OPERATION
from keystead.core.protocols.aws_json.shapes import KeyMetadata
from keystead.identifiers import is_key_id, parse_arn


class GrantConstraints(msgspec.Struct, frozen=True, rename="pascal"):
    """Constraints in the output of ListGrants."""

    encryption_context_equals: dict[str, str] | None = None
    encryption_context_subset: dict[str, str] | None = None


class GrantListEntry(msgspec.Struct, frozen=True, rename="pascal"):
    """A grant in the output of ListGrants."""

    grant_id: str
    grantee_principal: str
    operations: frozenset[str]
    constraints: GrantConstraints | None = None
    name: str | None = None

    def to_grant(self) -> Grant:
        """Return the grant for the evaluator; raises ServiceError if the grantee is no principal."""
        parse_grant_principal(self.grantee_principal)
        listed, constraint = self.constraints or GrantConstraints(), None
        if listed.encryption_context_equals is not None:
            constraint = ContextConstraint("Equals", listed.encryption_context_equals)
        elif listed.encryption_context_subset is not None:
            constraint = ContextConstraint("Subset", listed.encryption_context_subset)
        return Grant(
            id=self.grant_id,
            grantee=self.grantee_principal,
            operations=self.operations,
            constraint=constraint,
            name=self.name or "",
        )


def fetch_key_facts(lookup: KeyLookup, key: str) -> KeyFacts:
    """Return what can be read about a key; raises OperatorError if not even its ARN is known."""
    try:
        return fetch_key_parts(lookup.client, _find_key(lookup, key))
    except errors.UnreachableError as error:
        if arn := lookup.build_arn(key):
            return KeyFacts(arn=arn, unread=(f"the key: {error.problem}",))
        raise errors.UnreachableError(
            error.problem, "start Keystead, or name a private certificate authority with --ca-bundle"
        ) from None


def build_facts_of_prefix(prefix: str) -> KeyFacts:
    """Return a key of which only the start of its name is known."""
    start, _, alias = prefix.rpartition(":")
    return KeyFacts(arn=f"{start}:key/any", aliases=(alias,), unread=("each key's own policy, grants and names",))


def _find_key(lookup: KeyLookup, key: str) -> dict[str, Any]:
    """Return the key as SearchKeys does, which no key policy restricts; only its metadata if searching is denied."""
    try:
        metadata = lookup.describe(key)
    except errors.ForbiddenError:
        if found := _search(lookup, key):
            return found
        raise
    return _search(lookup, metadata["KeyId"]) or {"KeyMetadata": metadata}


def _search(lookup: KeyLookup, key: str) -> dict[str, Any] | None:
    arn = parse_arn(key)
    name = expand_key_name(key) if arn is None else arn.resource.removeprefix("key/")
    with suppress(errors.ServiceError, errors.NotFoundError):
        for found in _list_candidates(lookup.search_client, name):
            if name in (found["KeyMetadata"]["KeyId"], *found["Aliases"]):
                return {"KmipClient": "", **found}
    return None


def _list_candidates(client: KmsClient, name: str) -> Iterator[dict[str, Any]]:
    """Yield results of SearchKeys, among which is the key with this ID or alias."""
    if is_key_id(name):
        # A search for text reads every key of the account. Results are in the order of their IDs, so start at this one.
        marker = encode_marker(SEARCH_KEYS_OPERATION, _compute_previous_key_id(name))
        with suppress(errors.ServiceError):  # for example, the record after it is damaged
            yield from client.request("Keystead.SearchKeys", Marker=marker, Limit=1)["Keys"]
    yield from client.iter_all("Keystead.SearchKeys", "Keys", Text=name)


def _compute_previous_key_id(key_id: str) -> str:
    """Return the ID of the same form that is lower by one; for the lowest, an empty string."""
    start = key_id.rstrip("0-")
    if start in {"", "mrk"}:
        return ""
    lowered_digit = int(start[-1], 16) - 1
    zeros = key_id.removeprefix(start)
    return f"{start[:-1]}{lowered_digit:x}{zeros.replace('0', 'f')}"


def fetch_key_parts(client: KmsClient, found: dict[str, Any], *, reads_grants: bool = True) -> KeyFacts:
    """Read what a result of DescribeKey or SearchKeys lacks; raises OperatorError."""
    arn = found["KeyMetadata"]["Arn"]
    unread = []

    def read[T](part: str, fetch: Callable[[], T]) -> T | None:
        try:
            return fetch()
        except errors.ServiceError as error:
            unread.append(f"{part}: {error.code}")
            return None

    def fetch_policy() -> str:
        policy: str = client.request("GetKeyPolicy", KeyId=arn)["Policy"]
        parse_policy(policy)  # with ARNs in place of the stored IDs, it can exceed the size limit
        return policy

    def fetch_grants() -> tuple[Grant, ...]:
        listed = client.list_all("ListGrants", "Grants", KeyId=arn)
        return tuple(msgspec.convert(grant, GrantListEntry).to_grant() for grant in listed)

    def fetch_tags() -> dict[str, str]:
        tags = found["Tags"] if "Tags" in found else client.list_all("ListResourceTags", "Tags", KeyId=arn)
        return {tag["TagKey"]: tag["TagValue"] for tag in tags}

    def fetch_aliases() -> tuple[str, ...]:
        if "Aliases" in found:
            return tuple(found["Aliases"])
        return tuple(alias["AliasName"] for alias in client.list_all("ListAliases", "Aliases", KeyId=arn))

    return KeyFacts(
        arn=arn,
        metadata=msgspec.convert(found["KeyMetadata"], KeyMetadata),
        policy=read("the key policy", fetch_policy),
        grants=read("the grants", fetch_grants) if reads_grants else None,
        tags=read("the tags", fetch_tags),
        aliases=read("the aliases", fetch_aliases),
        kmip_client=found.get("KmipClient"),
        unread=tuple(unread),
    )
