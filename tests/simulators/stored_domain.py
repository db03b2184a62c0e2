"""Puts a domain from memory, and a key's record, into a data directory."""

from keystead.core.keys.record import KeyChange, KeyTokenChange, KeyTransaction
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.host.data_directory import DataDirectory, Installation, locate_repository
from keystead.host.system import HostDisk
from keystead.persistence.engines import engine
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys
from tests.simulators.modules import ACCOUNT


def make_installation(domain, data):
    for name, content in domain.disk.snapshot().items():
        HostDisk(data / "domain").write(name, content)
    DataDirectory(data).complete_initialization(Installation(ACCOUNT, "us-east-1", domain.state.domain.hex()))


async def store_record(data, key_id, record):
    repository, head_key = locate_repository(data), read_domain_key_id(record.head)
    tokens = tuple(KeyTokenChange(number, read_domain_key_id(token), token) for number, token in record.tokens.items())
    await engine.upgrade(repository)
    async with engine.open_database_context(repository) as database:
        for domain_key in {head_key, *(token.domain_key for token in tokens)}:
            await SqlWriteFenceForDomainKeys(database).allow_writes(domain_key, 1)
        change = KeyChange(key_id, ACCOUNT, "us-east-1", b"", record.head, head_key, tokens)
        await SqlKeyWriter(database).apply(KeyTransaction((change,)))
