"""Searches key policies in the repository, because the API shows nobody a policy that shuts everyone out.

No module has verified these rows, so they only ever lead to advice and to an exit status, never to a change.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from contextlib import chdir
from pathlib import Path
from typing import Final

from keystead import errors
from keystead.core.access.keys import KeyFacts
from keystead.core.identities.principals import Identity
from keystead.core.keys.attachments import KeyGrant, decode_aliases, decode_grants
from keystead.core.keys.record import ALIASES_ATTACHMENT, GRANTS_ATTACHMENT, POLICY_ATTACHMENT
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory, locate_repository
from keystead.identifiers import KeyId
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader

_TIMEOUT_SECONDS_PER_REGION: Final = 15
_PAGE_KEYS: Final = 50
_MAX_FINDINGS: Final = 100


def is_mentioned(identity: Identity, policy: str) -> bool:
    """Return whether a stored policy has a principal's unique ID or ARN, even if only in a condition."""
    # The first letter of an ID may be stored as a JSON escape.
    return identity.unique_id[1:] in policy or f'"{identity.arn}"' in policy


class PolicySearch:
    """A search of all regions, bounded in time and in findings. It raises no error, but notes what it has missed."""

    def __init__(self, inspect: Callable[[KeyFacts, tuple[KeyGrant, ...]], Iterable[str]], key_id: str = "") -> None:
        """``inspect`` returns the findings for one key. With ``key_id``, only that key is read."""
        self._inspect = inspect
        self._key_id = key_id
        self.findings: list[str] = []
        self.gaps: list[str] = []

    def run(self, data: Path) -> None:
        """Fill ``findings`` and ``gaps``."""
        try:
            regions = DataDirectory(data).list_additional_regions()
        except (errors.KeysteadError, OSError) as error:
            regions = ()
            self.gaps.append(f"cannot list the regions: {error}")
        for directory in (data, *(data / REGIONS_DIRECTORY / region for region in regions)):
            try:
                with chdir(directory):  # the URL of a database can name files relative to the data directory
                    asyncio.run(asyncio.wait_for(self._search_region(), _TIMEOUT_SECONDS_PER_REGION))
            except TimeoutError:
                self.gaps.append(f"stopped reading the keys of {directory} after {_TIMEOUT_SECONDS_PER_REGION} seconds")
            except (errors.KeysteadError, OSError) as error:
                self.gaps.append(f"cannot read the keys of {directory}: {error}")

    async def _search_region(self) -> None:
        deadline = time.monotonic() + _TIMEOUT_SECONDS_PER_REGION
        after = KeyId(self._key_id[:-1])
        async with open_database_context(locate_repository(Path())) as database:
            while page := await SqlKeyReader(database).list_access_rules(after, _PAGE_KEYS):
                for arn, attachments in page:
                    after = KeyId(arn.rpartition("/")[2])
                    if time.monotonic() > deadline:  # the event loop cannot interrupt a page of expensive policies
                        raise TimeoutError
                    if len(self.findings) + len(self.gaps) >= _MAX_FINDINGS:
                        self.gaps.append(f"stopped after {_MAX_FINDINGS} findings")
                        return
                    if self._key_id in {"", after}:
                        self._inspect_key(arn, attachments)
                if self._key_id:
                    return

    def _inspect_key(self, arn: str, attachments: dict[str, bytes]) -> None:
        try:
            aliases = tuple(alias.name for alias in decode_aliases(attachments.get(ALIASES_ATTACHMENT, b"")))
            key = KeyFacts(arn=arn, policy=attachments.get(POLICY_ATTACHMENT, b"").decode(), aliases=aliases)
            self.findings += self._inspect(key, decode_grants(attachments.get(GRANTS_ATTACHMENT, b"")))
        except errors.KeysteadError, UnicodeDecodeError:
            self.gaps.append(f"the record of {arn} is damaged")
