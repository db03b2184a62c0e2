"""Searches a module's memory for secrets after many operations. Needs the superuser's rights."""

import base64
import json
import re
import struct
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import count, islice
from math import isqrt
from pathlib import Path

import pytest

from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.work import (
    WorkItem,
    decode_response_frame,
    encode_request_frame,
    pack_requests_into_frame,
)
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material
from tests.effort import choose_repetitions
from tests.integration.marking_module import MASK, MASKED_MARK, SECRET_BYTES, compute_secret_byte
from tests.integration.process_host import ProcessHost, running_process_domain
from tests.programs import require_root
from tests.simulators.modules import FrontEnd, ModuleDomain

SHA512_BLOCK_BYTES = 128
WORD_MASK = 2**64 - 1
PRIMES = tuple(islice((one for one in count(2) if all(one % other for other in range(2, one))), 80))


def _compute_cube_root(number: int) -> int:
    """Return the integer part of the cube root."""
    low, high = 0, 1 << (number.bit_length() // 3 + 1)
    while low < high:
        middle = (low + high + 1) // 2
        low, high = (middle, high) if middle**3 <= number else (low, middle - 1)
    return low


SHA512_INITIAL_STATE = tuple(isqrt(prime << 128) & WORD_MASK for prime in PRIMES[:8])
SHA512_ROUND_CONSTANTS = tuple(_compute_cube_root(prime << 192) & WORD_MASK for prime in PRIMES)


def _xor_rotations(word: int, *turns: int) -> int:
    mixed = 0
    for turn in turns:
        mixed ^= word >> turn | word << (64 - turn) & WORD_MASK
    return mixed


def compress_sha512_block(block: bytes) -> tuple[int, ...]:
    """Return the state of SHA-512 after its first block (FIPS 180-4, section 6.4)."""
    words = list(struct.unpack(">16Q", block))
    for place in range(16, 80):
        early, late = words[place - 15], words[place - 2]
        early, late = _xor_rotations(early, 1, 8) ^ early >> 7, _xor_rotations(late, 19, 61) ^ late >> 6
        words.append(words[place - 16] + early + words[place - 7] + late & WORD_MASK)
    a, b, c, d, e, f, g, h = SHA512_INITIAL_STATE
    for constant, word in zip(SHA512_ROUND_CONSTANTS, words, strict=True):
        first = h + _xor_rotations(e, 14, 18, 41) + (e & f ^ ~e & g) + constant + word
        second = _xor_rotations(a, 28, 34, 39) + (a & b ^ a & c ^ b & c)
        a, b, c, d, e, f, g, h = first + second & WORD_MASK, a, b, c, d + first & WORD_MASK, e, f, g
    return tuple(
        before + after & WORD_MASK for before, after in zip(SHA512_INITIAL_STATE, (a, b, c, d, e, f, g, h), strict=True)
    )


def compute_hmac_states(key: bytes) -> tuple[bytes, bytes]:
    """Return the inner and outer state of HMAC-SHA-512 with this key, as they are in memory.

    Each is as good as the key (FIPS 198-1, section 4). No library reveals them, so the compression function is here.
    """
    inner, outer = (bytes(byte ^ pad for byte in key.ljust(SHA512_BLOCK_BYTES, b"\0")) for pad in (0x36, 0x5C))
    return struct.pack("=8Q", *compress_sha512_block(inner)), struct.pack("=8Q", *compress_sha512_block(outer))


OPERATION_COUNT = choose_repetitions(10_000, 200_000)
ITEMS_PER_FRAME = 64
KEY_COUNT = 16
MARK = bytes(byte ^ MASK for byte in MASKED_MARK)


@pytest.fixture
def domain(tmp_path: Path) -> Iterator[ModuleDomain]:
    """A domain of one module process."""
    with running_process_domain(ProcessHost, tmp_path) as domain:
        yield domain


def _compute_secret(number: int) -> bytes:
    return bytes(compute_secret_byte(number, place) for place in range(SECRET_BYTES))


def _read_process_memory(pid: int) -> Iterator[bytes]:
    """Yield every readable mapping; secret memory is not readable."""
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:  # noqa: PTH123 - read in parts, by place
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            start, end, mode, name = re.match(r"(\w+)-(\w+) (\S+) \S+ \S+ \S+\s*(.*)", line).groups()  # type: ignore[union-attr]
            if mode[0] != "r" or name.startswith(("[vvar", "[vsyscall")):
                continue
            try:
                memory.seek(int(start, 16))
                yield memory.read(int(end, 16) - int(start, 16))
            except OSError:
                assert "secretmem" in name, line


def _submit_frame(front_end: FrontEnd, items: list[WorkItem]) -> list[dict[str, str]]:
    content = encode_request_frame(
        pack_requests_into_frame([(item, front_end.voucher.operator_key_token) for item in items])
    )
    answer = front_end.peer.exchange(front_end.peer.connection.seal_request(content))
    assert isinstance(answer, bytes)
    outcomes = decode_response_frame(answer).outcomes
    assert all(outcome.code == "" for outcome in outcomes), outcomes[0]
    return [json.loads(bytes(outcome.body)) for outcome in outcomes]


def _run_operations(front_end: FrontEnd) -> list[dict[str, str]]:
    """Execute many operations; return the answers to the last frame."""
    keys = [front_end.create() for _ in range(KEY_COUNT)]
    plaintext = base64.b64encode(bytes(SECRET_BYTES)).decode()
    kinds: list[tuple[str, bytes, KeyRecord]] = []
    for key_id in keys:
        made = front_end.call_successfully(
            "GenerateDataKey", {"KeyId": key_id, "KeySpec": "AES_256"}, front_end.records[key_id]
        )
        record = front_end.records[key_id]
        kinds += [
            ("GenerateDataKey", json.dumps({"KeyId": key_id, "KeySpec": "AES_256"}).encode(), record),
            ("Encrypt", json.dumps({"KeyId": key_id, "Plaintext": plaintext}).encode(), record),
            ("Decrypt", json.dumps({"CiphertextBlob": made["CiphertextBlob"]}).encode(), record),
        ]
    answers: list[dict[str, str]] = []
    for number in range(0, OPERATION_COUNT, ITEMS_PER_FRAME):
        chosen = [kinds[place % len(kinds)] for place in range(number, number + ITEMS_PER_FRAME)]
        answers = _submit_frame(front_end, [front_end.make_work_item(*kind) for kind in chosen])
    return answers


def _find_customer_key(blob: CiphertextBlob, material_id: bytes) -> bytes:
    """Return the key material that has this material id."""
    for number in range(1, 10 * KEY_COUNT):
        derived = bytearray(SECRET_BYTES)
        derive_key_material(
            _compute_secret(number), DomainSeparationLabel.KEY_MATERIAL_ID, blob.key_id.encode(), derived
        )
        if derived == material_id:
            return _compute_secret(number)
    raise AssertionError("no secret of the module has this material id")


def _list_used_keys_and_nonces(answers: list[dict[str, str]]) -> list[tuple[bytes, bytes]]:
    """Return the customers' keys of the last data keys, each with the nonce of its ciphertext."""
    used = []
    for answer in answers:
        if "Plaintext" in answer and "CiphertextBlob" in answer:
            blob = CiphertextBlob.decode(base64.b64decode(answer["CiphertextBlob"]))
            used.append((_find_customer_key(blob, bytes.fromhex(answer["KeyMaterialId"])), blob.nonce))
    return used


def _derive_message_key(customer_key: bytes, nonce: bytes) -> bytes:
    """Return the key that was derived for one message."""
    derived = bytearray(2 * SECRET_BYTES)
    derive_key_material(customer_key, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, nonce, derived)
    return bytes(derived[:SECRET_BYTES])


KEY_HOLDER_PROGRAM = """
from keystead.primitives.sealing import prepare_key_for_derivation
ready = prepare_key_for_derivation(bytes(range(32)))
input("ready\\n")
del ready
input("gone\\n")
"""


@pytest.mark.slow
def test_the_hmac_state_of_a_prepared_key_is_found_until_its_release() -> None:
    """This shows that the search of the module's memory would find a leaked HMAC state."""
    states = compute_hmac_states(bytes(range(SECRET_BYTES)))
    with subprocess.Popen(
        [sys.executable, "-c", KEY_HOLDER_PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdin is not None
        assert holder.stdout is not None
        for response, there in ((b"ready\n", True), (b"gone\n", False)):
            assert holder.stdout.readline() == response
            memory = b"".join(_read_process_memory(holder.pid))
            assert [state in memory for state in states] == [there, there]
            holder.stdin.write(b"\n")
            holder.stdin.flush()


@pytest.mark.slow
@pytest.mark.timeout(choose_repetitions(300, 3_600))
def test_no_key_is_left_in_memory(domain: ModuleDomain) -> None:
    """No domain, session, customer, derived or data key is found after many operations.

    Nor is the state of HMAC with the domain key or a customer's key.
    """
    require_root()
    host = domain.hosts[0]
    assert isinstance(host, ProcessHost)
    answers = _run_operations(FrontEnd(domain))
    data_keys = [base64.b64decode(answer["Plaintext"]) for answer in answers if "Plaintext" in answer]
    assert data_keys
    assert all(key.startswith(MARK) for key in data_keys), "secrets of the module can be recognised"
    used = list(zip(*_list_used_keys_and_nonces(answers), strict=True))
    needles = {"a marked key": MARK, "a marked key in base64": base64.b64encode(MARK[:6])}
    needles |= {
        f"derived key {number}": key for number, key in enumerate(map(_derive_message_key, *used, strict=False))
    }
    first = [_compute_secret(number) for number in range(1, 2 * KEY_COUNT)]
    assert set(used[0]) < set(first)
    for number, key in enumerate(first, 1):
        needles[f"inner state of secret {number}"], needles[f"outer state of secret {number}"] = compute_hmac_states(
            key
        )
    found: Counter[str] = Counter()
    control = 0
    for memory in _read_process_memory(host.process.pid):
        control += memory.count(host.module_id)
        for name, needle in needles.items():
            found[name] += memory.count(needle)
    assert control > 0, "the scan finds what is in memory"
    assert len(needles) > ITEMS_PER_FRAME // 3
    assert +found == Counter()
