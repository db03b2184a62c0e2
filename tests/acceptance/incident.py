"""The commands of ``incidents.md``, and a copy of an installation that is kept while an operator follows them."""

import asyncio
import json
import shutil
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import closing
from itertools import takewhile
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, NamedTuple

import boto3
from botocore.config import Config

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.state import Permission
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.exit_status import ExitStatus
from keystead.persistence.domain.domain_directory import parse_file_version
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import query_repository, run_keystead_command, running_keystead
from tests.hosts import pages

PAGES = "incidents*.md"
"""The guide for one host, and its differences elsewhere. They share no heading."""
_KEY_TABLES = ("domain_keys", "keys", "key_tokens", "key_attachments", "journal", "journal_pending")


def find_heading(beginning: str) -> str:
    text = "".join(path.read_text() for path in (pages.REPOSITORY / "docs/how-to").glob(PAGES))
    (heading,) = [line.lstrip("# ") for line in text.splitlines() if line.lstrip("#").startswith(f" {beginning}")]
    return heading


def read_step(heading: str) -> list[str]:
    """Return the commands under the heading that begins like this."""
    return pages.read_commands(PAGES, find_heading(heading))


class Report:
    """The output of ``status --exposed-at --json``."""

    def __init__(self, output: str) -> None:
        assert output.startswith("{"), output
        report = json.loads(output)
        assert not report["coverage"]["unread"], output
        self.steps: list[dict[str, Any]] = report["exposed"]
        self.rotate_since: str = report["rotate_since"]
        self.kinds = list(dict.fromkeys(step["secret"]["kind"] for step in self.steps))
        self.replaceable = [step for step in self.steps if step["secret"]["is_replaceable"]]

    def list_commands(self, kind: str) -> list[str]:
        return [command for step in self.steps if step["secret"]["kind"] == kind for command in step["commands"]]


class Ciphertexts(NamedTuple):
    """One ciphertext under a key from before the incident, and one under a key that is created with it."""

    of_old_key: bytes
    of_new_key: bytes

    @classmethod
    def create(cls, client: Any, old_key: str) -> Ciphertexts:
        new_key = client.create_key()["KeyMetadata"]["KeyId"]
        return cls(*(client.encrypt(KeyId=key, Plaintext=b"secret")["CiphertextBlob"] for key in (old_key, new_key)))


def create_client(url: str, credentials: Mapping[str, str], ca_bundle: str | None = None) -> Any:
    config = Config(proxies={}, retries=SINGLE_ATTEMPT_RETRIES)
    return boto3.client("kms", endpoint_url=url, verify=ca_bundle, config=config, **credentials)


def restore(target: Path, recovery_key: Path, data: Path, *options: str) -> Path:
    """Return a data directory with all that is in a backup target."""
    places = (f"--from={target}", f"--recovery-key={recovery_key}", f"--data={data}")
    done = run_keystead_command("restore", *places, *options)
    assert done.returncode == ExitStatus.DONE, done.stdout + done.stderr
    return data


class KeptCopy:
    """A stopped data directory, and the root user's access key of its time. Each attempt starts a copy of it."""

    def __init__(self, data: Path, credentials: Mapping[str, str]) -> None:
        self.data, self._credentials = data, credentials
        self._state = read_domain(DomainDocumentLocation(data=data)).state

    def decrypt_alone(self, *blobs: bytes) -> list[bool]:
        """Return which of the ciphertexts the copy decrypts."""
        return self._decrypt(blobs, lambda _: None)

    def decrypt_with(self, later: Path, *blobs: bytes) -> list[bool]:
        """The same, if the copy also has the keys and the domain's documents of a later data directory."""
        return self._decrypt(blobs, lambda copy: self._catch_up(copy, later))

    def require_shut_out(self, later: Path, *, except_links: bool = False) -> None:
        """Require that no key of the copy is in the later domain, or was ever sent a domain key that is in use."""
        state = read_domain(DomainDocumentLocation(data=later)).state
        kept = self._state.get_operators_with_permission(Permission.LINK) if except_links else {}
        assert self._state.operators_by_id.keys() - kept.keys() <= set(state.removed_operators)
        used = [key for (key,) in query_repository(later, "SELECT DISTINCT domain_key FROM key_tokens")]
        recipients = {entry.module for entry in state.list_recipients_of_domain_key(*used)}
        assert recipients
        assert recipients.isdisjoint(self._state.members_by_id)

    def _decrypt(self, blobs: tuple[bytes, ...], prepare: Callable[[Path], None]) -> list[bool]:
        copy = Path(mkdtemp(dir=self.data.parent), "data")
        copy_directory(self.data, copy)
        # The copy must not write to the original's backup target.
        (copy / "coordinator/continuous-backup.settings").unlink(missing_ok=True)
        prepare(copy)
        with running_keystead(copy, "--no-tls") as service:
            client = create_client(service.endpoint, self._credentials)
            # Until the modules have caught up and granted new sessions, a failure would prove nothing.
            wait_until(lambda: have_modules_caught_up(copy))
            wait_until(lambda: get_outcome(client.generate_random, NumberOfBytes=1) == "served")
            outcomes = [get_outcome(client.decrypt, CiphertextBlob=blob) for blob in blobs]
        assert "none" not in outcomes
        return [outcome == "served" for outcome in outcomes]

    def _catch_up(self, copy: Path, later: Path) -> None:
        """Add the versions that the copy can follow: those before a drop, or the removal of one of its keys."""
        states = (token.state for _, token in read_domain(DomainDocumentLocation(data=later)).iter_verified_tokens())
        followed = takewhile(
            self._is_still_accepted, (state for state in states if state.version > self._state.version)
        )
        last_version = max((state.version for state in followed), default=self._state.version)
        for file in (later / "domain").iterdir():
            if self._state.version < (parse_file_version(file.name) or 0) <= last_version:
                shutil.copy(file, copy / "domain")
        shutil.rmtree(copy / "coordinator/journal", ignore_errors=True)  # it would report the rows as rolled back
        with closing(sqlite3.connect(copy / SQLITE_FILE)) as database, database:
            database.execute("ATTACH ? AS later", (str(later / SQLITE_FILE),))
            for table in _KEY_TABLES:
                database.execute(f"DELETE FROM {table}")  # noqa: S608
                database.execute(f"INSERT INTO {table} SELECT * FROM later.{table}")  # noqa: S608

    def _is_still_accepted(self, state: Any) -> bool:
        services = {operator.id for operator in self._state.operators if operator.name != "operator"}
        has_members = self._state.members_by_id.keys() <= state.members_by_id.keys()
        return has_members and services <= state.operators_by_id.keys() and state.dropped == self._state.dropped


def have_modules_caught_up(data: Path) -> bool:
    """Return whether the modules that run in a data directory have the version of its documents."""
    status = asyncio.run(fetch_status(UnixNetwork(), f"unix:{data}/run/coordinator.sock"))
    version = read_domain(DomainDocumentLocation(data=data)).state.version
    return {module.version for module in status.modules if module.reachable} == {version}


def copy_directory(data: Path, copy: Path) -> Path:
    """Copy a stopped data directory, as a snapshot of its disk does."""
    shutil.copytree(data, copy, symlinks=True, ignore=shutil.ignore_patterns("*.sock", "*.keeper"))
    return copy
