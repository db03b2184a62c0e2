"""Several storage services change the same objects at the same time, and are killed meanwhile.

Every history must be explained by some order of its requests: no acknowledged change is lost, no object is unreadable.
"""

import asyncio
from contextlib import nullcontext
from random import Random
from urllib.parse import urlencode

from msgspec.structs import replace

from keystead.core.objects.data_keys import parse_tagging_document, render_tagging_document
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.services.storage.handlers.changes import ObjectMetadataHandler
from keystead.services.storage.store.write_locks import WriteLockManager
from tests.effort import choose_repetitions, use_random_seed
from tests.simulators.checks.linearizability import Call, ImpossibleResponseError, is_linearizable
from tests.simulators.loop import simulate
from tests.simulators.object_store import SimObjectStore
from tests.simulators.simulated_host import SeededRandomness, SimClock, SimProcess
from tests.simulators.storage_service import FakeKms, PermissiveAuthorizer, make_storage_service, send_s3_request

NAMES = ("one", "two")
CALLS = ("put", "put", "tag", "untag", "rewrap", "describe", "copy", "delete", "get", "get", "range", "tags")
NOT_FOUND_OUTCOME = "gone"
VARIANTS = (
    (2, CALLS, True),
    (1, CALLS, False),
    (2, tuple(call for call in CALLS if call != "describe"), False),
    (2, tuple(call for call in CALLS if call not in ("tag", "untag", "rewrap")), False),
)
"""The number of KMS keys, the calls, and whether there are write locks.

Only a copy that rewrites its own source needs the locks, and only against changes that leave the content as it is.
"""


def make_s3_request(what, keys):
    """Return method, path, headers and body of a call."""
    kind, name, value = what
    path, key = f"/bucket/{name}", {KMS_KEY_HEADER: keys[int(value) % 2]}
    if keys[0] == keys[1]:  # without a key in the request, "describe" works in place
        key = {}
    tags = {"tag": value}
    return {
        "put": ("PUT", path, {"content-type": value, "x-amz-tagging": urlencode(tags), **key}, value.encode()),
        "tag": ("PUT", f"{path}?tagging", {}, render_tagging_document(tags)),
        "untag": ("DELETE", f"{path}?tagging", {}, b""),
        "rewrap": ("POST", f"{path}?rewrap", key, b""),
        "describe": (
            "PUT",
            path,
            {"x-amz-copy-source": path[1:], "x-amz-metadata-directive": "REPLACE", "content-type": value, **key},
            b"",
        ),
        "copy": ("PUT", path, {"x-amz-copy-source": f"bucket/{get_copy_source(name)}", **key}, b""),
        "delete": ("DELETE", path, {}, b""),
        "get": ("GET", path, {}, b""),
        "range": ("GET", path, {"range": "bytes=0-"}, b""),
        "tags": ("GET", f"{path}?tagging", {}, b""),
    }[kind]


def interpret_response(what, answer):
    """Return what an answer says about an object; None if it leaves open what happened."""
    if answer.status == 404:
        return NOT_FOUND_OUTCOME
    if answer.status == 503 or (what[0] == "rewrap" and answer.status == 400):  # before the upgrade is finished
        return None
    if answer.status >= 300:
        return ("failed", answer.status)  # which no order explains
    if what[0] == "tags":
        return ("tags", *parse_tagging_document(answer.content).values())
    if what[0] in ("get", "range"):
        headers = answer.headers
        return (
            answer.content.decode(),
            headers["content-type"],
            headers[KMS_KEY_HEADER],
            int("x-amz-tagging-count" in headers),
        )
    return "done"


EFFECTS = {
    "put": lambda _, value, key: (value, value, key, value),
    "copy": lambda one, _, key: (one[0], one[1], key, one[3]),
    "delete": lambda *_: None,
    "tag": lambda one, value, _: (*one[:3], value),
    "untag": lambda one, *_: (*one[:3], ""),
    "rewrap": lambda one, _, key: (*one[:2], key, one[3]),
    "describe": lambda one, value, key: (one[0], value, key, one[3]),
}
"""Content, type, key and tag of an object after a call; None if there is none."""
EXPECTED_RESPONSES = {
    "get": lambda one: (*one[:3], int(bool(one[3]))),
    "range": lambda one: (*one[:3], int(bool(one[3]))),
    "tags": lambda one: ("tags", one[3]) if one[3] else ("tags",),
}


def get_copy_source(name):
    """Return the object that is copied to this one."""
    return NAMES[name == NAMES[0]]


def split_copy_calls(calls):
    """Yield the calls with copies in two steps, because others may change the source before the copy is there."""
    for one in calls:
        if one.what[0] == "copy":
            yield replace(one, what=("read", *one.what[1:]))
        yield one


def apply_call(keys, state, one):
    """Return the state after a call: both objects, and what copies have read."""
    (kind, name, value), objects, sources = one.what, dict(zip(NAMES, state, strict=False)), dict(state[2])
    before, answer = objects[name], "done"
    if kind == "read":
        return (*state[:2], tuple(sorted({**sources, value: objects[get_copy_source(name)]}.items())))
    if kind == "copy":
        if value not in sources:
            raise ImpossibleResponseError
        before = sources.pop(value)
    if before is None and kind not in ("put", "delete"):
        answer = NOT_FOUND_OUTCOME
    elif kind in EXPECTED_RESPONSES:
        answer = EXPECTED_RESPONSES[kind](before)
    else:
        objects[name] = EFFECTS[kind](before, value, keys[int(value) % 2])
    if one.answer not in (None, answer):
        raise ImpossibleResponseError
    return (*objects.values(), tuple(sorted(sources.items())))


class NoLocks:
    """Lets all requests overlap, as they can beside a service of version 0.4 or after a lost lock."""

    def hold(self, _request):
        return nullcontext(enter_result=False)


class Hosts:
    """Two storage services in front of one object store, and the history of what clients asked them."""

    def __init__(self, seed):
        self.loop, self.dice = asyncio.get_running_loop(), Random(seed)
        self.store, self.randomness = SimObjectStore(self.dice), SeededRandomness(seed, "service")
        self.vault = FakeKms(self.randomness)
        key_count, self.kinds, self.has_locks = VARIANTS[seed % len(VARIANTS)]
        self.locks = WriteLockManager(None, {}, self.randomness) if self.has_locks else NoLocks()
        self.keys = [self.vault.create_key(1), self.vault.create_key(key_count)]
        self.calls = []
        self.services = [self.start(), self.start()]

    def start(self):
        """Start another service."""
        owner, clock = PermissiveAuthorizer(self.keys[0]), SimClock(self.loop)
        service = make_storage_service(self.store, self.vault, owner, clock, self.randomness, self.locks)
        return SimProcess("storage", self.loop), service

    def kill(self):
        """Kill one of the services and start another one."""
        place = self.dice.randrange(2)
        self.services[place][0].kill()
        self.services[place] = self.start()

    def start_call(self, *what):
        """Have a service serve a call."""
        process, service = self.dice.choice(self.services)
        self.calls.append(Call(self.loop.time(), what))
        return process.start(self._serve(service, what, len(self.calls) - 1))

    async def _serve(self, service, what, place):
        answer = interpret_response(what, await send_s3_request(service, *make_s3_request(what, self.keys)))
        if answer is not None:
            self.calls[place] = replace(self.calls[place], ended=self.loop.time(), answer=answer)


async def run_random_history(seed):
    """Return the keys and the calls of a random history."""
    hosts = Hosts(seed)
    for name in NAMES:
        await hosts.start_call("put", name, "1")
        if hosts.dice.random() < 0.8:  # otherwise the bucket has no amendments yet
            await hosts.start_call("tag", name, "2")
    for number in range(3, 12):
        hosts.start_call(hosts.dice.choice(hosts.kinds), hosts.dice.choice(NAMES), str(number))
        await asyncio.sleep(hosts.dice.choice((0.0, 0.001, 0.004)))
        if hosts.dice.random() < 0.05 and not hosts.has_locks:  # a killed service's write can outlive its lock
            hosts.kill()
    await asyncio.sleep(30.0)
    for name in NAMES:
        for kind in ("get", "tags"):
            await hosts.start_call(kind, name, "0")
    return hosts.keys, hosts.calls


def is_history_linearizable(seed):
    """Whether a random history has an order."""
    keys, calls = simulate(lambda: run_random_history(seed), seed)
    return is_linearizable(
        tuple(split_copy_calls(calls)), (None, None, ()), lambda state, one: apply_call(keys, state, one)
    )


def test_concurrent_object_changes_are_linearizable():
    """Whoever writes, deletes, copies, tags, describes or rewraps at the same time."""
    with use_random_seed() as seed:
        for one in range(choose_repetitions(100, 20_000)):
            assert is_history_linearizable(seed + one), f"KEYSTEAD_SEED={seed + one}"


def test_the_simulation_finds_a_lost_change(monkeypatch):
    """A service that acknowledges new tags without storing them has histories that no order explains."""

    async def forget_tags(*_arguments):
        return {}

    monkeypatch.setattr(ObjectMetadataHandler, "_replace_tags", forget_tags)
    assert not all(is_history_linearizable(seed) for seed in range(40))
