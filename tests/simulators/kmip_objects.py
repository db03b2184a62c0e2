"""The KMIP service's application over a store in memory, which needs no modules and no event loop."""

from msgspec import structs

from keystead.core.protocols.aws_json.kmip import KmipObject
from keystead.errors import ServiceError
from keystead.services.kmip.application import KmipApplication
from keystead.services.kmip.object_limit import ObjectLimit
from keystead.services.kmip.object_store import KmipCaller
from keystead.services.kmip.operations import KmipOperations
from keystead.services.kmip.refusal_log import RefusalLog
from tests.simulators.simulated_host import SeededRandomness

CALLER = KmipCaller(bytes(32), "127.0.0.1", "nas")
START_SECONDS = 1_800_000_000


def make_unreachable_limit(clock):
    async def count_objects(_client):
        return 0

    return ObjectLimit(2**32, count_objects, clock)


class MemoryObjectStore:
    """The objects of one client. Their IDs are "0", "1" and so on."""

    def __init__(self):
        self.objects = {}
        self.names = {}
        self.clients = {}
        self.listed = 0
        self._count = 0

    async def authenticate(self, caller):
        return "client"

    async def identify(self, caller):
        return self.clients.get(caller.fingerprint, caller.fingerprint.hex())

    async def create(self, caller, objects):
        created = []
        for new in objects:
            key_id = str(self._count)
            self._set_names(key_id, new.names)
            self._count += 1
            value = new.value or bytes(new.random_bytes)
            self.objects[key_id] = KmipObject(
                key_id=key_id, attributes=new.attributes, revision=1, created=START_SECONDS, value=value
            )
            created.append(self.objects[key_id])
        return created

    async def get(self, caller, key_id):
        if key_id not in self.objects:
            raise ServiceError("NotFoundException", "The object does not exist.")
        return self.objects[key_id]

    describe = get

    async def find_by_id(self, caller, key_id):
        return self.objects.get(key_id)

    async def create_imported(self, caller, new, imported_id):
        (created,) = await self.create(caller, [new])
        self.objects[imported_id] = structs.replace(self.objects.pop(created.key_id), key_id=imported_id)
        self.names = {name: imported_id if key == created.key_id else key for name, key in self.names.items()}

    async def find(self, caller, name):
        return self.objects.get(self.names.get(name))

    async def list_objects(self, caller, after):
        for stored in list(self.objects.values()):
            if not after or int(stored.key_id) > int(after):
                self.listed += 1
                yield stored

    async def update(self, caller, key_id, revision, attributes, names):
        self._set_names(key_id, names)
        self.objects[key_id] = structs.replace(self.objects[key_id], attributes=attributes, revision=revision + 1)

    async def destroy(self, caller, key_id):
        self._set_names(key_id, [])
        del self.objects[key_id]

    def _set_names(self, key_id, names):
        others = {name: owner for name, owner in self.names.items() if owner != key_id}
        if others.keys() & set(names):
            raise ServiceError("AlreadyExistsException", "The name is taken.")
        self.names = others | dict.fromkeys(names, key_id)


class MemoryKmipService:
    """Answers messages at the time ``seconds``, and collects internal errors in ``failures``."""

    def __init__(self):
        self.seconds = START_SECONDS
        self.store = MemoryObjectStore()
        self.failures = []
        self.operations = KmipOperations(self.store, self, SeededRandomness(1, "kmip"))
        self.refusals = []
        log = RefusalLog(lambda **fields: self.refusals.append(fields), self)
        self.application = KmipApplication(self.operations, self, lambda *failure: self.failures.append(failure), log)

    def monotonic(self):
        return self.seconds

    def now(self):
        return self.seconds * 1000

    def exchange(self, data):
        responding = self.application.respond(CALLER, data)
        try:
            while responding.send(None) is None:  # it only lets other tasks run
                pass
        except StopIteration as stopped:
            return stopped.value
        raise AssertionError("the operation needs an event loop")
