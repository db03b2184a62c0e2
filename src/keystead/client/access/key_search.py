"""Searches the policies and grants of keys through the front end, for those who cannot read the repository."""

import time
from collections.abc import Iterator
from typing import Final

from keystead import errors
from keystead.client.access.key_facts import fetch_key_parts
from keystead.client.access.key_lookup import LookupOpener
from keystead.client.access.store import UNREAD_REGIONS, KeySearch
from keystead.client.kms_client import KmsClient
from keystead.core.access.keys import KeyFacts

_TIMEOUT_SECONDS: Final = 30
_MAX_FINDINGS: Final = 100


def search_through_front_end(open_lookup: LookupOpener, search: KeySearch) -> tuple[list[KeyFacts], list[str]]:
    """Return the selected keys, and what was not searched."""
    keys: list[KeyFacts] = []
    gaps = [UNREAD_REGIONS] if search.covers_all_keys else []
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    for prefix in search.searched:
        region, account = prefix.split(":")[3:5]
        try:
            for key in _read_keys(open_lookup(account, region).client, prefix, search):
                if time.monotonic() > deadline or len(keys) + len(gaps) >= _MAX_FINDINGS:
                    return keys, [*gaps, f"the keys after {key.arn}, because there are too many"]
                if key.policy is None or key.grants is None:
                    gaps.append(f"the policy and grants of {key.arn}")
                elif search.select(key):
                    keys.append(key)
        except (errors.OperatorError, errors.ServiceError) as error:
            gaps.append(f"the keys of {region}: {error}")
    return keys, gaps


def _read_keys(client: KmsClient, prefix: str, search: KeySearch) -> Iterator[KeyFacts]:
    text = prefix.partition(":alias/")[2].removesuffix("*")
    for found in client.iter_all("Keystead.SearchKeys", "Keys", Text=text or None):
        if search.covers(KeyFacts(arn=found["KeyMetadata"]["Arn"], aliases=tuple(found["Aliases"]))):
            yield fetch_key_parts(client, found)
