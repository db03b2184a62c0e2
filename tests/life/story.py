"""The whole life of an installation, as its clients see it. A layout says what the operator types at each step.

The application's profile, the KMIP client's files, the operator key and the recovery key are those of the first day.
"""

import json
import socket
import threading
import time
from collections.abc import Callable, Container
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Protocol
from unittest.mock import patch

import botocore.session
from botocore.config import Config

from keystead.host.exit_status import ExitStatus
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import KmipClientFiles
from tests.acceptance.production_hosts import retry_until_success
from tests.life.questions import PROFILE, History, Questions, Terminal

_PLAINTEXT = b"salaries"
_TIMEOUT_SECONDS = 240
_POLL_INTERVAL_SECONDS = 8


class Layout(Protocol):
    archive: str

    def install(self) -> tuple[Path, KmipClientFiles]:
        """Install with KMIP, events, an archive and backups. Return the ``.aws`` directory, and the KMIP client."""

    def burn_and_restore(self) -> None:
        """Destroy all hosts, and restore on a new one."""

    def grow(self) -> None: ...

    def lose_first_host(self) -> None: ...

    def replace_lost_host(self) -> None: ...

    def list_addresses(self, service: str) -> list[str]:
        """Return every address to which a load balancer may send clients of ``cryptography`` or ``kmip``."""

    def list_operator_terminals(self) -> list[Terminal]:
        """Return a terminal wherever the operator's commands run. The first is not cut off."""

    def list_client_terminals(self) -> list[Terminal]:
        """Return a terminal with the application's profile for each front end."""

    def read_archive(self) -> str:
        """Return the events in the audit archive."""

    def run_drill(self) -> str:
        """Return the JSON output of a successful drill on the operator's computer."""


def run_story(layout: Layout, *further_steps: Callable[[], None]) -> None:
    """``further_steps`` are the layout's own faults and repairs, which come before the last disaster."""
    clients = _Clients(layout, *layout.install())
    questions = Questions(clients.history)
    _check(layout, clients, questions, "install")
    steps = (layout.burn_and_restore, layout.grow, layout.lose_first_host, layout.replace_lost_host, *further_steps)
    for step in (*steps, layout.burn_and_restore):
        print(time.strftime("%X"), step.__name__, flush=True)  # noqa: T201 - shows how far a failed test got
        step()
        _check(layout, clients, questions, step.__name__)
    assert not questions.wrong_answers, "\n".join(questions.wrong_answers)


def _check(layout: Layout, clients: _Clients, questions: Questions, step: str) -> None:
    is_whole = step != layout.lose_first_host.__name__
    questions.begin_step(step, is_whole=is_whole)
    terminals = layout.list_operator_terminals()
    if is_whole:  # at once, while the backups catch up with the step
        for terminal in terminals:
            questions.ask_for_status(terminal)
    clients.write_more()
    clients.read_all()
    _replace_reader(terminals[0], clients.history, is_whole=is_whole)

    def require_backed_up() -> None:
        report = json.loads(layout.run_drill())
        assert (report["proof"], report["gaps"], report["left_out"]) == ("proved", [], [])
        assert report["opened_keys"] >= len({*clients.ciphertexts, *clients.kmip_keys, *clients.history.unused_keys})

    def require_archived() -> None:
        events = layout.read_archive()
        assert [key for key in (*clients.ciphertexts, *clients.kmip_keys) if key not in events] == []

    retry_slowly(require_backed_up)
    retry_slowly(require_archived)
    for terminal in terminals:
        if is_whole:
            retry_slowly(partial(_require_success, terminal, "status --check"))
        else:
            questions.ask_for_status(terminal)
        questions.ask_as_operator(terminal, layout.archive)
    for terminal in layout.list_client_terminals():
        questions.ask_as_client(terminal)


def _replace_reader(terminal: Terminal, history: History, *, is_whole: bool) -> None:
    """Change who can use the first key, so that an outdated answer is a wrong one."""
    if history.reader:
        accepted = (
            {ExitStatus.DONE} if is_whole else {ExitStatus.DONE, ExitStatus.WAITING}
        )  # a lost host confirms nothing
        retry_slowly(partial(_require_success, terminal, f"access revoke {history.reader}", accepted))
    history.reader = f"reader-{len(history.keys_by_step)}"
    retry_slowly(partial(_require_success, terminal, f"access grant {history.reader} --key {history.keys_by_step[0]}"))


def _require_success(terminal: Terminal, command: str, accepted: Container[int] = (ExitStatus.DONE,)) -> None:
    result = terminal.run(command)
    assert result.returncode in accepted, f"on {terminal.name}: {command}\n{result.stdout}{result.stderr}"


def retry_slowly(require: Callable[[], Any]) -> Any:
    """Each attempt starts programs, which must leave time to the services."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while True:
        try:
            return require()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        threading.Event().wait(_POLL_INTERVAL_SECONDS)


class _Clients:
    """An application and a KMIP client, with everything that was acknowledged to them."""

    def __init__(self, layout: Layout, aws_directory: Path, kmip_files: KmipClientFiles) -> None:
        self.history = History()
        self.ciphertexts: dict[str, bytes] = {}
        self.kmip_keys: dict[str, bytes] = {}
        self._layout, self._kmip_files = layout, kmip_files
        self._session = botocore.session.Session(profile=PROFILE)
        self._session.set_config_variable("config_file", str(aws_directory / "config"))
        self._session.set_config_variable("credentials_file", str(aws_directory / "credentials"))

    def write_more(self) -> None:
        for address in self._layout.list_addresses("cryptography"):
            key = self._call(address, "create_key")["KeyMetadata"]["KeyId"]
            self.ciphertexts[key] = self._call(address, "encrypt", KeyId=key, Plaintext=_PLAINTEXT)["CiphertextBlob"]
            self.history.uses[key] += 1
        self.history.keys_by_step.append(key)
        self.history.unused_keys.add(self._call(address, "create_key")["KeyMetadata"]["KeyId"])
        for address in self._layout.list_addresses("kmip"):
            identifier = self._call_kmip(address, KmipClient.store, kmip.make_create_item())
            self.kmip_keys[identifier] = self._call_kmip(address, KmipClient.get, identifier)

    def read_all(self) -> None:
        assert self.ciphertexts
        assert self.kmip_keys
        for address in self._layout.list_addresses("cryptography"):
            for key, ciphertext in self.ciphertexts.items():
                assert self._call(address, "decrypt", CiphertextBlob=ciphertext)["Plaintext"] == _PLAINTEXT
                self.history.uses[key] += 1
        for address in self._layout.list_addresses("kmip"):
            for identifier, key in self.kmip_keys.items():
                assert self._call_kmip(address, KmipClient.get, identifier) == key

    def _call(self, address: str, operation: str, **parameters: Any) -> Any:
        def resolve(name: str, port: int, *_: object) -> list[tuple[Any, ...]]:
            found = "127.0.0.1" if name == "localhost" else address  # a cluster's other threads call its API server
            return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (found, port))]

        trusted = self._session.get_scoped_config()["ca_bundle"]  # the environment must not override it
        client = self._session.create_client("kms", verify=trusted, config=Config(proxies={}))
        with closing(client), patch("socket.getaddrinfo", resolve):
            return retry_until_success(lambda: getattr(client, operation)(**parameters))

    def _call_kmip(self, address: str, method: Callable[..., Any], argument: Any) -> Any:
        def call() -> Any:
            with KmipClient(self._kmip_files, address=address) as client:
                return method(client, argument)

        return retry_until_success(call)
