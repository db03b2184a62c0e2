"""Whatever hosts do and a database shows, no host goes back, and in the end all have the last acknowledged change."""

import asyncio
from random import Random  # noqa: TID251 - seeded

from msgspec.structs import replace

from keystead.core.identities.principals import add_access_key
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import ConflictError
from tests.effort import choose_repetitions, use_random_seed
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.joined_services import ACCOUNT, Database, Domain, Host, Wire

STEP_COUNT = 40


class History:
    """Three hosts, of which one may be cut off, and a database that shows any row that it ever had."""

    def __init__(self, seed):
        self.dice = Random(seed)
        self.wire, self.database, self.domain = Wire(), Database(), Domain()
        self.hosts = [Host(name, self.domain, self.database, self.wire) for name in "abc"]
        self.domain.set_operators(*[one.person for one in self.hosts])
        first = self.hosts[0].start()
        first.credentials.create_root_user(ACCOUNT)
        first.follow()
        for host in self.hosts[1:]:
            asyncio.run(host.join("a"))
        self.rows = [self.database.row]
        self.newest = first.credentials.identities
        self.generations = dict.fromkeys("abc", 0)

    def step(self):
        """Let one host look around, or change something, while the database shows what it likes."""
        host = self.dice.choice(self.hosts)
        if self.dice.random() < 0.4:
            self.database.shown = self.dice.choice([None, *self.rows])
        if self.dice.random() < 0.6:
            asyncio.run(host.synchronize(*self.dice.sample("abc", self.dice.randrange(3))))
        else:
            self.change(host)
        for one in self.hosts:
            generation = one.sharing.file.parse_generation_number(one.sharing.file.ciphertext)
            assert generation >= self.generations[one.name]
            self.generations[one.name] = generation

    def change(self, host):
        """Change the principals or the keys on a host, unless another one was faster."""
        credentials = host.credentials
        try:
            if self.dice.random() < 0.3:
                credentials.replace_keys([self.dice.choice(list(SealingKeyPurpose))], DEFAULT_TIME_MS)
            else:
                key = credentials.generate_access_key("AKIA")
                credentials.replace_identities(
                    add_access_key((replace(self.newest[0], keys=()),), self.newest[0].arn, key)
                )
        except ConflictError:
            return
        self.newest = credentials.identities
        self.rows.append(self.database.row)

    def settle(self):
        """Let the database be honest, and all hosts meet."""
        self.database.shown = None
        for _ in range(2):
            for host in self.hosts:
                asyncio.run(host.synchronize(*"abc".replace(host.name, "")))


def test_no_host_reverts_to_an_older_identity_store():
    """A replaced access key is accepted nowhere in the end."""
    for _ in range(choose_repetitions(5, 500)):
        with use_random_seed() as seed:
            history = History(seed)
            for _ in range(STEP_COUNT):
                history.step()
            history.settle()
            assert [host.credentials.identities for host in history.hosts] == [history.newest] * 3
            assert len({host.sharing.file.ciphertext for host in history.hosts}) == 1
