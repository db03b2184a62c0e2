"""A key with its owner, real modules, and the parts of the coordinator that delete and undelete it."""

import json

from keystead.core.domain.change_request import AddDomainKey, DeletedKey, DropDomainKey, RetireDomainKey, UndeleteKeys
from keystead.core.keys.metadata import DAY_MS
from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session.messages import ErrorResponse
from keystead.services.coordinator.installation.ledger import DomainVersionReference
from keystead.services.coordinator.key_maintenance import KeySweeper
from keystead.services.coordinator.undeletion import KeyUndeleter
from tests.simulators.loop import simulate
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain


class DirectConnection:
    greeting = "hello"

    def __init__(self, host):
        self.host = host

    async def send_admin_request(self, request):
        response = self.host.call(request)
        if isinstance(response, ErrorResponse):
            raise response.to_exception()
        return response


class InstalledDomain:
    """The part of a coordinator's ledger that names the installed state."""

    def __init__(self, domain):
        self._domain = domain
        self.installation_in_progress = None
        self.abandonment_proofs = {}

    @property
    def installed(self):
        return self._domain.state, DomainVersionReference(self._domain.state.version, self._domain.hash)


def make_undeleter(domain, repository, ledger=None):
    modules = [DirectConnection(host) for host in domain.hosts]
    return KeyUndeleter(ledger or InstalledDomain(domain), repository, repository, modules, domain.clock)


def make_overdue_key(domain):
    """Return a request to undelete a new key, and its record. The domain's clock advances by a week."""
    front_end = FrontEnd(domain)
    key_id = front_end.create()
    members = {"KeyId": key_id, "PendingWindowInDays": 7}
    arn = front_end.call_successfully("ScheduleKeyDeletion", members, front_end.records[key_id])["KeyId"]
    domain.clock.time += 7 * DAY_MS
    return UndeleteKeys((DeletedKey(arn, domain.clock.now()),)), front_end.records[key_id]


def run(coroutine):
    return simulate(lambda: coroutine, 1)


class OwnedKey:
    """The owner's requests go to the first module."""

    def __init__(self, signer=None, **members):
        self.signer = signer
        self.domain = ModuleDomain().install_domain_key()
        self.repository = MemoryKeyRepository()
        self.undeleter = make_undeleter(self.domain, self.repository)
        modules = [DirectConnection(host) for host in self.domain.hosts]
        self.sweeper = KeySweeper(self.repository, self.repository, modules, lambda *_, **__: None)
        run(self.repository.allow_writes(self.domain.state.newest_key_id, 1))
        created = self._submit("CreateKey", {"Policy": SHREDDABLE_POLICY, **members})["KeyMetadata"]
        self.id, self.arn = created["KeyId"], created["Arn"]

    @property
    def record(self):
        return run(self.repository.get_record(self.id))

    @property
    def opened(self):
        return self.domain.hosts[0].module.vault.open_record(self.record)

    def call(self, operation, **members):
        """Return the response, or the error code."""
        member = "TargetKeyId" if operation == "CreateAlias" else "KeyId"
        return self._submit(operation, {member: self.id, **members}, self.record)

    def _submit(self, operation, members, *records):
        front_end = FrontEnd(self.domain)
        outcome = front_end.submit_one(operation, json.dumps(members).encode(), *records, signer=self.signer)
        if outcome.change is not None:
            run(self.repository.apply(outcome.change))
            front_end.announce_written_metadata(outcome.change.keys[0].head)
        return outcome.code or json.loads(bytes(outcome.body) or b"{}")

    def pass_days(self, days):
        self.domain.clock.time += days * DAY_MS

    def schedule_deletion(self):
        self.call("ScheduleKeyDeletion", PendingWindowInDays=7)
        self.deletion = DeletedKey(self.arn, self.opened.metadata.deletion)

    def delete(self, *, swept=True):
        self.schedule_deletion()
        self.pass_days(7)
        if swept:
            assert run(self.sweeper.sweep()) == 1

    def approve(self, deletion=None):
        return self.domain.make_approved_request(UndeleteKeys((deletion or self.deletion,)))

    def undelete(self, approved=None):
        run(self.undeleter.undelete_keys(approved or self.approve()))

    def retire_domain_key(self):
        old = self.domain.state.newest_key_id
        self.domain.change(AddDomainKey())
        run(self.repository.allow_writes(self.domain.state.newest_key_id, 2))
        run(self.repository.apply(KeyTransaction((self.domain.rewrap_record(self.record).change,))))
        self.domain.change(RetireDomainKey(old))
        return old

    def drop_domain_key(self, old):
        self.domain.clock.time += self.domain.state.parameters.retirement_ms
        self.domain.change(DropDomainKey(old, self.domain.collect_offers(old), ()))

    def restart_modules(self):
        """Restart the modules, which no coordinator then tells the format level."""
        for host in self.domain.hosts:
            host.level = None
            host.start()
