"""Links bring the domain's documents to every host, and notice when two hosts have different ones."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from keystead.core.domain.change_request import AddDomainKey, AddOperator, RemoveOperator
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.state import Operator, Permission
from keystead.core.protocols import links
from keystead.errors import FormatError
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles, publish_genesis_document
from keystead.services.link.documents import (
    MAX_SYNC_CONNECTIONS_PER_HOST,
    DomainSyncConnection,
    DomainVersionSynchronizer,
)
from tests.simulators.forgery import forge_token
from tests.simulators.modules import publish
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness
from tests.unit.services.link.joined_hosts import LINKS, Domain, Host, run_on_uvloop


@asynccontextmanager
async def run_hosts(folder: Path, *domains: Domain):
    """Yield a host with the present documents of each domain."""
    running = [Host(domain, name, folder) for name, domain in zip(LINKS, domains, strict=False)]
    try:
        yield running
    finally:
        for one in running:
            await one.close()


def make_changed_domain(*changes) -> Domain:
    """Return the domain after these changes."""
    domain = Domain()
    for one in changes:
        domain.change(one)
    return domain


def test_a_host_that_is_behind_fetches_every_version(tmp_path: Path) -> None:
    """Whichever end connected. The other roles of the host can verify what was written."""
    newcomer = Operator.from_public_key(
        "newcomer", make_person("newcomer").key.public_key, frozenset({Permission.LINK})
    )
    domain = make_changed_domain(AddDomainKey(), AddOperator(newcomer), AddDomainKey())

    async def main() -> None:
        async with run_hosts(tmp_path, Domain(), domain, Domain()) as (first, second, third):
            first.exchange_documents(second)
            second.exchange_documents(third)
            for behind in (first, third):
                await behind.log.wait_for_event("documents_fetched", host="host-b", version=3)
                assert DomainDirectory(behind.disk, domain.parties.state.domain_id).state == domain.parties.state
                assert behind.trust.get_client_context("newcomer")

    run_on_uvloop(main())


def test_a_change_propagates_to_other_hosts(tmp_path: Path) -> None:
    """From the host whose coordinator published it, over a host in between."""
    domain = Domain()

    async def main() -> None:
        async with run_hosts(tmp_path, domain, domain, domain) as (first, second, third):
            first.exchange_documents(second)
            second.exchange_documents(third)
            await first.log.wait_for_event("host_connected")
            await second.log.wait_for_event("host_connected")
            domain.change(AddDomainKey())
            domain.publish(first.disk)
            await first.documents.refresh()
            await third.log.wait_for_event("documents_fetched", version=1)

    run_on_uvloop(main())


def test_a_removed_link_is_refused(tmp_path: Path) -> None:
    """Its open connection closes, and no other one begins."""
    domain = Domain()

    async def main() -> None:
        async with run_hosts(tmp_path, domain, domain) as (first, second):
            first.exchange_documents(second)
            await first.log.wait_for_event("host_connected")
            domain.change(RemoveOperator(LINKS["host-a"].operator.id))
            domain.publish(second.disk)
            await second.documents.refresh()
            await first.log.wait_for_event("host_refused", host="host-b")
            assert first.documents.newest.version == 0

    run_on_uvloop(main())


def test_documents_that_a_module_would_refuse_are_not_written(tmp_path: Path) -> None:
    """A captured link cannot have a token followed that members did not promise."""
    domain = make_changed_domain(AddDomainKey())
    token, _ = domain.versions[0]

    async def main() -> None:
        async with run_hosts(tmp_path, Domain(), Domain()) as (first, second):
            publish(second.disk, 1, token, [])
            second.documents.newest = links.LatestDomainVersionNotice(1, domain.parties.hash)
            first.exchange_documents(second)
            refused = await first.log.wait_for_event("documents_refused", host="host-b", version=1)
            assert refused["reason"] == "PromiseMissing"
            assert DomainTokenFiles(first.disk).read_domain_token(1) is None

    run_on_uvloop(main())


def test_two_tokens_of_one_version_raise_an_alarm(tmp_path: Path) -> None:
    """Both hosts raise it; so does a host that is behind, and one that is ahead."""
    remove, add = RemoveOperator(LINKS["host-c"].operator.id), AddDomainKey()
    for ours, theirs in (((remove,), (add,)), ((remove,), (add, add)), ((remove, add), (add,))):

        async def main(ours=ours, theirs=theirs) -> None:
            async with run_hosts(tmp_path, make_changed_domain(*ours), make_changed_domain(*theirs)) as (first, second):
                first.exchange_documents(second)
                await first.log.wait_for_event("domain_forked", host="host-b", newest=len(ours))
                await second.log.wait_for_event("domain_forked", host="host-a", newest=len(theirs))

        run_on_uvloop(main())


@pytest.mark.slow
def test_a_valid_token_is_not_replaced(tmp_path: Path) -> None:
    """The coordinator may publish a version while the link verifies another token of it."""
    ours, theirs = make_changed_domain(RemoveOperator(LINKS["host-c"].operator.id)), make_changed_domain(AddDomainKey())

    async def main() -> None:
        async with run_hosts(tmp_path, Domain(), theirs) as (first, second):
            ours.publish(first.disk)
            first.exchange_documents(second)
            await first.log.wait_for_event("domain_forked", newest=1)
            assert DomainTokenFiles(first.disk).read_domain_token(1) == ours.versions[0][0]

    run_on_uvloop(main())


def test_links_of_two_domains_compare_nothing(tmp_path: Path) -> None:
    """Even if each domain lists the other one's link, for services that both use."""

    async def main() -> None:
        async with run_hosts(tmp_path, Domain(), Domain(seed=1)) as (first, second):
            first.exchange_documents(second)
            assert (await second.log.wait_for_event("link_refused"))["reason"] == "it belongs to another domain"
            await first.log.wait_for_event("host_refused")

    run_on_uvloop(main())


def test_the_oldest_exchange_ends_if_a_host_has_too_many(tmp_path: Path) -> None:
    """Pods that share a name do not end each other's, and one that vanished can always connect again."""

    class Wire:
        closed = False

        def send(self, message: bytes) -> None:
            """Drop it."""

        def close(self) -> None:
            self.closed = True

    async def main() -> None:
        async with run_hosts(tmp_path, Domain()) as (first,):
            wires = [Wire() for _ in range(MAX_SYNC_CONNECTIONS_PER_HOST + 2)]
            for wire in wires:
                exchange = DomainSyncConnection(first.documents, "host-b", accepted=True)
                exchange.on_channel_open(wire)
            assert [wire.closed for wire in wires] == [True, True, *[False] * MAX_SYNC_CONNECTIONS_PER_HOST]
            exchange.on_channel_message(b"nonsense")
            assert wires[-1].closed

    run_on_uvloop(main())


def test_a_message_has_a_limited_number_of_parts() -> None:
    """Each costs a file to read, or a signature to verify."""
    for message in (
        [2, 8, [bytes(16)] * (links.MAX_SECURITY_MODULES_PER_MESSAGE + 1)],
        [3, 8, b"", [b""] * (links.MAX_SECURITY_MODULES_PER_MESSAGE + 1)],
    ):
        with pytest.raises(FormatError):
            links.MESSAGE_CODEC.decode(msgspec.msgpack.encode(message))


class FirstEvent:
    """A log that keeps the first event."""

    def __init__(self):
        self.event = asyncio.Future()

    def info(self, event, **fields):
        self.log_throttled("info", event, **fields)

    def log_throttled(self, level, event, /, **fields):
        if not self.event.done():
            self.event.set_result((event, fields.get("reason")))


def make_synchronizer(domain, on_change, log):
    disk = MemoryDisk(SeededRandomness(1, "link"))
    publish_genesis_document(disk, domain.parties.genesis)
    files = DomainTokenFiles(disk)
    directory = DomainDirectory(disk, domain.parties.state.domain_id)
    return DomainVersionSynchronizer(directory, disk, on_change, log, None), files


@pytest.mark.parametrize("reason", ["SignatureError", "PromiseMissing"])
def test_a_fetched_version_needs_a_valid_signature_and_all_promises(reason):
    domain = Domain()
    token, promises = make_changed_domain(AddDomainKey()).versions[0]
    if reason == "SignatureError":
        token = forge_token(token)
        promises = tuple(
            domain.parties.make_install_promise(name, hash_token(token)) for name in domain.parties.modules
        )
    else:
        promises = promises[1:]

    async def main():
        log = FirstEvent()
        synchronizer, files = make_synchronizer(domain, lambda *_: None, log)
        exchange = DomainSyncConnection(synchronizer, "host-b", accepted=True)
        synchronizer.enqueue_domain_version(exchange, links.DomainVersionResponse(1, token, promises))
        running = asyncio.create_task(synchronizer.run())
        assert await log.event == ("documents_refused", reason)
        running.cancel()
        assert files.read_domain_token(1) is None

    asyncio.run(main())


def test_the_hosts_in_a_forged_pending_token_are_not_trusted():
    token, _ = make_changed_domain(AddDomainKey()).versions[0]
    pending_states = []
    synchronizer, files = make_synchronizer(Domain(), lambda _, pending: pending_states.append(pending), None)
    for pending_token in (token, forge_token(token)):
        files.write_pending_domain_token(pending_token)
        asyncio.run(synchronizer.refresh())
    assert [state is not None for state in pending_states] == [True, False]
