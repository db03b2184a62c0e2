"""Looks up keys for ``keystead access``, through the front end.

The database is not asked, because only a security module can vouch for the key that a name stands for.
"""

import re
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from contextlib import suppress
from functools import cache, cached_property
from itertools import filterfalse, islice
from typing import Any, Final, TypeAlias

from keystead import errors
from keystead.client.key_names import ALIAS_PREFIX, HELD_STATE, describe_key, expand_key_name, explain_hold
from keystead.client.kms_client import KmsClient
from keystead.core.identities.access_jobs import is_prefix
from keystead.host.advice import format_command
from keystead.identifiers import is_key_id, parse_arn
from keystead.output.progress import show_progress_on_terminal

_PREFIX_PATTERN: Final = re.compile(r"arn:aws:kms:[a-z0-9-]+:[0-9]{12}:alias/(?!aws/)[A-Za-z0-9/_-]{1,250}\*")
_ALIASES_PER_PAGE: Final = 100
_ALIASES_PER_COST_OF_REQUEST: Final = 10
"""Listing this many aliases of an account costs about as much as asking for those of one key."""
_MIN_KEYS_FOR_ACCOUNT_LIST: Final = _ALIASES_PER_PAGE // _ALIASES_PER_COST_OF_REQUEST


class KeyLookup:
    """The keys of one account and region."""

    def __init__(self, url: str, region: str, account: str, connect: Callable[[], KmsClient]) -> None:
        """``connect`` is called when the first request is needed."""
        self.url = url
        self.region = region
        self._account = account
        self._connect = connect

    @cached_property
    def client(self) -> KmsClient:
        """The client of the principal that reads keys."""
        return self._connect()

    @cached_property
    def search_client(self) -> KmsClient:
        """The client of the principal that searches for keys."""
        return self.client

    def build_arn(self, key: str) -> str | None:
        """Return the ARN for a key's ID or ARN, without a request; None for a name."""
        if is_key_id(key):
            return f"arn:aws:kms:{self.region}:{self._account}:key/{key}"
        is_arn = parse_arn(key) is not None and "*" not in key and is_key_id(key.partition(":key/")[2])
        return key if is_arn else None

    def build_prefix_arn(self, key: str) -> str | None:
        """Return the alias ARN for a prefix such as ``tenant/*``; None for one key. Raises UsageError."""
        if "*" not in key:
            return None
        arn = key if key.startswith("arn:") else f"arn:aws:kms:{self.region}:{self._account}:{expand_key_name(key)}"
        if not _PREFIX_PATTERN.fullmatch(arn):
            raise errors.UsageError(
                f"{key!r} is not a prefix of key names", "write the start of a name and one final *, as in 'tenant/*'"
            )
        return arn

    def describe(self, key: str, *, may_be_held: bool = False) -> dict[str, Any]:
        """Return the metadata of a key; raises OperatorError."""
        try:
            metadata = describe_key(self.client, key)
        except errors.UnreachableError as error:
            raise errors.UnreachableError(
                f"cannot look up the key {key}: {error.problem}",
                "start Keystead, name a private certificate authority with --ca-bundle, "
                "or specify the key's ARN together with --job",
            ) from None
        except errors.ServiceError as error:
            if error.code == "NotFoundException":
                raise errors.NotFoundError(
                    f"there is no key {key} in {self.region}",
                    f"check the name and --region with {format_command('key', 'list')}",
                ) from None
            if error.code in {"KMSInternalException", "DependencyTimeoutException"}:
                status = format_command("status")
                raise errors.UnreachableError(f"cannot look up the key {key}: {error}", f"run {status}") from None
            raise errors.ForbiddenError(
                f"cannot look up the key {key}: {error}",
                "check --region, and with --iam that you have the job view; "
                "if the key policy does not allow the account, name the principal in the key policy",
            ) from None
        if metadata["KeyState"] == HELD_STATE and not may_be_held:
            raise errors.NotFoundError(*explain_hold(key))
        return metadata


LookupOpener: TypeAlias = Callable[[str, str], KeyLookup]
"""Takes an account and a region."""


def fetch_key_names(open_lookup: LookupOpener, keys: Iterable[str]) -> dict[str, str]:
    """Return one name for each of these key ARNs, if the service can tell."""
    by_place: dict[tuple[str, str], set[str]] = {}
    for key in filterfalse(is_prefix, keys):
        if arn := parse_arn(key):
            by_place.setdefault((arn.account, arn.region), set()).add(key)
    names = {}
    for (account, region), wanted in by_place.items():
        with suppress(errors.OperatorError, errors.ServiceError):
            lookup = open_lookup(account, region)
            aliases = _list_aliases(lookup.client, wanted)
            for alias in show_progress_on_terminal(aliases, "read {} names of keys".format):
                if (key_arn := lookup.build_arn(alias.get("TargetKeyId", ""))) in wanted:
                    names[key_arn] = alias["AliasName"].removeprefix(ALIAS_PREFIX)
    return names


def _list_aliases(client: KmsClient, keys: Collection[str]) -> Iterator[dict[str, Any]]:
    """Yield at least the aliases of these keys, those of each key in ascending order."""
    # The account's whole list is cheaper than a request for each key only if it is short in comparison.
    if len(keys) >= _MIN_KEYS_FOR_ACCOUNT_LIST:
        aliases = client.iter_all("ListAliases", "Aliases", Limit=_ALIASES_PER_PAGE)
        yield from islice(aliases, len(keys) * _ALIASES_PER_COST_OF_REQUEST)
        if next(aliases, None) is None:
            return
    for key in sorted(keys):
        try:
            yield from client.list_all("ListAliases", "Aliases", KeyId=key)
        except errors.ServiceError as error:
            if error.code not in {"NotFoundException", "KMSInvalidStateException"}:  # others affect every key
                raise


def fetch_alias_arns(open_lookup: LookupOpener, keys: Iterable[str], named: Container[str]) -> dict[str, list[str]]:
    """Return the alias ARNs of each of these key ARNs for which the service can tell.

    A destroyed key has none. But a key that the user has ``named`` may be mistyped, so it must exist.
    """
    aliases = {}
    connect = cache(lambda region, account: open_lookup(account, region).client)
    with suppress(errors.OperatorError):
        for key in keys:
            if arn := parse_arn(key):
                client = connect(arn.region, arn.account)
                try:
                    aliases[key] = [alias["AliasArn"] for alias in client.list_all("ListAliases", "Aliases", KeyId=key)]
                except errors.ServiceError:
                    if key not in named and _is_destroyed(client, key):
                        aliases[key] = []
    return aliases


def is_key_destroyed(open_lookup: LookupOpener, arn: str) -> bool:
    """Return whether the service says that a key is gone."""
    region, account = arn.split(":")[3:5]
    with suppress(errors.OperatorError):
        return _is_destroyed(open_lookup(account, region).client, arn)
    return False


def _is_destroyed(client: KmsClient, key: str) -> bool:
    """Whether a key is gone. A held key is not, and would come back with its aliases."""
    try:
        describe_key(client, key)
    except errors.ServiceError as error:
        return error.code == "NotFoundException"
    return False
