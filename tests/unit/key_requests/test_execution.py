"""Requests that a module does not complete at once."""

import asyncio
import json
from base64 import b64encode
from hashlib import sha256
from itertools import count
from math import inf

import pytest
from msgspec import structs
from msgspec.structs import replace

from keystead.core.keys.record import AliasChange, KeyTransaction
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.protocols.module_session.work import (
    MAX_KEY_STORE_CALLS_PER_REQUEST,
    NOT_READY_ERROR_CODE,
    PARTIAL_BATCH_STATUS_CODE,
    WorkItem,
    WorkItemResult,
)
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import PeerUnavailable
from keystead.identifiers import AliasName, KeyId
from keystead.key_requests.execution import KeyStoreRelay
from tests.simulators.loop import simulate
from tests.unit.services.frontend import fakes
from tests.unit.services.frontend.fakes import (
    ACCOUNT,
    CONTENT_TYPE,
    KEY,
    REGION,
    FakeModules,
    FrontEnd,
    make_failure,
    make_success,
    run_with_front_end,
)

ITEM = WorkItem(b"proof", b"{}", ())


class FakeKeyStores:
    """Answers each order with its name."""

    def __init__(self) -> None:
        self.orders: list[bytes] = []

    async def send_request(self, order: bytes) -> bytes:
        """Answer."""
        self.orders.append(order)
        return b"answer to " + order


def make_modules_with_key_store_requests(*orders: bytes) -> FakeModules:
    """Return modules that need these orders carried out, one after the other, before they are done."""
    modules = FakeModules()

    def answer(item: WorkItem) -> WorkItemResult:
        given = len(item.key_store_responses)
        if given == len(orders):
            return make_success(item, b"{}")
        return WorkItemResult(sha256(item.body).digest(), "", None, b"", key_store_request=orders[given])

    modules.answer = answer
    return modules


def submit_item(modules, key_stores):
    """Return the last outcome of an item."""

    async def whole():
        requests = KeyStoreRelay(modules, key_stores)
        return await requests.relay_requests_to_key_store(ITEM, b"voucher", await requests.submit(ITEM, b"voucher"))

    return asyncio.run(whole())


def test_a_request_that_needs_no_key_store_is_submitted_once() -> None:
    """One frame, no key store."""
    modules, key_stores = make_modules_with_key_store_requests(), FakeKeyStores()
    outcome = submit_item(modules, key_stores)
    assert (outcome.body, modules.asked, key_stores.orders) == (b"{}", [ITEM], [])


def test_the_same_item_is_resubmitted_with_each_key_store_response() -> None:
    """Under the same proof and voucher."""
    modules, key_stores = make_modules_with_key_store_requests(b"first", b"second"), FakeKeyStores()
    outcome = submit_item(modules, key_stores)
    assert (outcome.body, key_stores.orders) == (b"{}", [b"first", b"second"])
    answers = (b"answer to first", b"answer to second")
    assert modules.asked == [structs.replace(ITEM, key_store_responses=answers[:given]) for given in range(3)]
    assert modules.vouchers == [b"voucher"] * 3


def test_the_number_of_key_store_requests_for_an_item_is_limited() -> None:
    """A lying one shall not keep a front end busy."""
    modules, key_stores = (
        make_modules_with_key_store_requests(*[b"more"] * (MAX_KEY_STORE_CALLS_PER_REQUEST + 1)),
        FakeKeyStores(),
    )
    with pytest.raises(PeerUnavailable):
        submit_item(modules, key_stores)
    assert len(key_stores.orders) == MAX_KEY_STORE_CALLS_PER_REQUEST


def test_the_parts_of_a_batch_are_combined_into_one_response() -> None:
    """In order, however the module divides them; a key's last use is written between them."""
    items = [{"ErrorCode": str(number)} for number in range(5)]

    def part(item: WorkItem) -> WorkItemResult:
        begin = int.from_bytes(item.key_store_responses[0], "big") if item.key_store_responses else 0
        end = begin + 2
        body = ({"KeyId": "the key"} if begin == 2 else {}) | {"Items": items[begin:end]}
        change = KeyTransaction((fakes.make_key_update(item.keys[0], b"head 1"),)) if begin == 0 else None
        return replace(
            make_success(item, json.dumps(body).encode(), change), code=PARTIAL_BATCH_STATUS_CODE if end < 5 else ""
        )

    async def script(at: FrontEnd) -> None:
        at.modules.answer = part
        headers = {"X-Amz-Target": "Keystead.EncryptBatch", "Content-Type": CONTENT_TYPE}
        body = json.dumps({"KeyId": KEY, "Items": [{"Plaintext": "eA=="}] * 5}).encode()
        answer = await at.call("", body, headers=headers)
        assert json.loads(answer.body) == {"KeyId": "the key", "Items": items}
        assert [item.keys[0].head for item in at.modules.asked] == [b"head 0", b"head 1", b"head 1"]

    run_with_front_end(script)


def test_retrying_a_part_of_a_batch_does_not_repeat_earlier_parts() -> None:
    """Otherwise the client would get their results twice, in place of those of other items."""
    codes = iter((PARTIAL_BATCH_STATUS_CODE, NOT_READY_ERROR_CODE, ""))

    def answer(item: WorkItem) -> WorkItemResult:
        code, begin = next(codes), int.from_bytes(b"".join(item.key_store_responses), "big")
        body = json.dumps({"Items": [{"ErrorCode": str(begin)}]}).encode()
        return (
            make_failure(item, code) if code == NOT_READY_ERROR_CODE else replace(make_success(item, body), code=code)
        )

    async def story() -> None:
        at = FrontEnd()
        await at.store_key()
        at.modules.answer = answer
        headers = {"X-Amz-Target": "Keystead.EncryptBatch", "Content-Type": CONTENT_TYPE}
        body = json.dumps({"KeyId": KEY, "Items": [{"Plaintext": "eA=="}] * 2}).encode()
        answered = await at.call("", body, headers=headers)
        assert json.loads(answered.body)["Items"] == [{"ErrorCode": "0"}, {"ErrorCode": "1"}]

    simulate(story, 1)


@pytest.mark.slow
def test_a_module_that_does_not_become_ready_is_not_blamed_on_the_request_rate() -> None:
    async def script(at: FrontEnd) -> None:
        at.modules.answer = lambda item: make_failure(item, NOT_READY_ERROR_CODE)
        answered = await at.call("CreateKey", b"{}")
        assert answered.error[1] == "ThrottlingException"
        assert b"wait for the coordinator" in answered.body

    run_with_front_end(script)


def test_an_error_ends_a_batch() -> None:
    """Results without the others would not tell the client which are missing."""

    async def script(at: FrontEnd) -> None:
        unfinished = b'{"Items":[{"ErrorCode":"x"}]}'
        at.modules.answer = lambda item: (
            make_failure(item, "ThrottlingException")
            if item.key_store_responses
            else replace(make_success(item, unfinished), code=PARTIAL_BATCH_STATUS_CODE)
        )
        headers = {"X-Amz-Target": "Keystead.EncryptBatch", "Content-Type": CONTENT_TYPE}
        body = json.dumps({"KeyId": KEY, "Items": [{"Plaintext": "eA=="}] * 2}).encode()
        assert (await at.call("", body, headers=headers)).error[1] == "ThrottlingException"

    run_with_front_end(script)


def test_a_key_that_a_concurrent_request_created_under_the_name_is_used() -> None:
    """Many clients may move data to the same new key at once; one of them makes it."""
    name = AliasName("alias/new")
    other = KeyId("22222222-2222-4222-8222-222222222222")

    def answer(item: WorkItem) -> WorkItemResult:
        if len(item.keys) == 2:
            return make_success(item, b"{}")
        made = replace(fakes.make_new_key(other), head=b"another head")
        return make_success(item, b"{}", KeyTransaction((made,), (AliasChange(ACCOUNT, REGION, name, other, None),)))

    async def script(at: FrontEnd) -> None:
        at.modules.answer = answer

        async def take() -> None:
            at.repository.before_write = None
            await at.repository.apply(KeyTransaction((), (AliasChange(ACCOUNT, REGION, name, KEY, None),)))

        at.repository.before_write = take
        headers = {"X-Amz-Target": "Keystead.ReKey", "Content-Type": CONTENT_TYPE}
        blob = CiphertextBlob(KEY, 1, bytes(16), bytes(80)).encode()
        body = json.dumps({"CiphertextBlob": b64encode(blob).decode(), "NewKeyId": name}).encode()
        assert (await at.call("", body, headers=headers)).status == 200
        assert [len(item.keys) for item in at.modules.asked] == [1, 2]

    run_with_front_end(script)


@pytest.mark.parametrize("operation", ["ReKey", "ReKeyBatch"])
def test_an_implicitly_created_key_counts_against_the_create_key_quota(operation: str) -> None:
    """Otherwise an account could fill the repository faster than CreateKey allows."""
    blob = b64encode(CiphertextBlob(KEY, 1, bytes(16), bytes(80)).encode()).decode()
    made = count()

    def answer(item: WorkItem) -> WorkItemResult:
        key_id = KeyId(f"{next(made):08}-2222-4222-8222-222222222222")
        return make_success(item, b"{}", KeyTransaction((replace(fakes.make_new_key(key_id), head=key_id.encode()),)))

    async def story() -> None:
        at = FrontEnd(rates=dict.fromkeys(REQUEST_QUOTAS, inf) | {"CreateKey": 2.0})
        await at.store_key()
        at.modules.answer = answer

        async def rekey(name: str) -> int:
            body = {"NewKeyId": f"alias/{name}"} | (
                {"Items": [{"CiphertextBlob": blob}]} if operation == "ReKeyBatch" else {"CiphertextBlob": blob}
            )
            headers = {"X-Amz-Target": f"Keystead.{operation}", "Content-Type": CONTENT_TYPE}
            response = await at.call("", json.dumps(body).encode(), headers=headers)
            assert response.status == 200 or b"quota CreateKey allows 2 per second" in response.body
            return response.status

        assert [await rekey(name) for name in "abc"] == [200, 200, 400]
        assert await at.repository.count_keys() == 3
        at.clock.time += 500
        assert await rekey("d") == 200

    simulate(story, 1)


def test_a_batch_comes_with_the_keys_that_exist() -> None:
    """Items for others fail alone, which is the module's part. No cached record may be missing for long."""

    async def script(at: FrontEnd) -> None:
        headers = {"X-Amz-Target": "Keystead.EncryptBatch", "Content-Type": CONTENT_TYPE}
        items = [{"Plaintext": "eA==", "KeyId": key} for key in ("alias/nothing", KEY, f"{KEY[:-1]}2")]
        for _ in range(2):
            answer = await at.call("", json.dumps({"Items": items}).encode(), headers=headers)
            assert answer.status == 200
        assert [[record.head for record in item.keys] for item in at.modules.asked] == [[b"head 0"]] * 2
        assert {item.size for item in at.modules.asked} == {3}

    run_with_front_end(script)
