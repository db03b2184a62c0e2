"""The judge of histories finds each breach, and says what was not looked at."""

import base64
from dataclasses import replace

import pytest

from tests.simulators.checks.secrecy import list_encodings
from tests.simulators.history import (
    AttackerDecryption,
    AuditRecord,
    Call,
    CallOutcome,
    CallResponse,
    Exposure,
    History,
    InstalledState,
    Sealing,
)
from tests.simulators.invariants import Report, check_invariants

KEY = "k1"
BLOB = b"ciphertext"
CONTEXT = {"a": "b"}
SECRET, OTHER_SECRET = bytes(range(32)), bytes(range(100, 196))


def mark_succeeded(call: Call, **answer: object) -> Call:
    """Return the call as it ended well, a tenth of a second later."""
    return replace(
        call, fate=CallOutcome.DONE, returned=call.invoked + 0.1, answer=CallResponse(**{"key_id": KEY, **answer})
    )  # type: ignore[arg-type]


def mark_refused(call: Call, code: str) -> Call:
    """Return the call as it was refused, a tenth of a second later."""
    return replace(call, fate=CallOutcome.REFUSED, returned=call.invoked + 0.1, code=code)


def make_call(operation: str, invoked: float, **asked: object) -> Call:
    """Return a call of one client."""
    return Call(client="c", operation=operation, invoked=invoked, **asked)  # type: ignore[arg-type]


SUCCESSFUL_CREATE = mark_succeeded(make_call("CreateKey", 0))
ENCRYPT_CALL = make_call("Encrypt", 1, key_id=KEY, plaintext=b"p", context=CONTEXT)
SUCCESSFUL_ENCRYPT = mark_succeeded(ENCRYPT_CALL, ciphertext=BLOB, version=1, request_id="e")
DECRYPT_CALL = make_call("Decrypt", 5, ciphertext=BLOB, context=CONTEXT)
SUCCESSFUL_DECRYPT = mark_succeeded(DECRYPT_CALL, plaintext=b"p", request_id="r")
SUCCESSFUL_DISABLE = mark_succeeded(make_call("DisableKey", 2, key_id=KEY))
SUCCESSFUL_ENABLE = mark_succeeded(make_call("EnableKey", 3, key_id=KEY))
LATER_DECRYPT = mark_succeeded(
    make_call("Decrypt", 9, ciphertext=BLOB, context=CONTEXT), plaintext=b"p", request_id="r9"
)


def make_observed_state(module: str, version: int, **changed: object) -> InstalledState:
    """Return a sighting of a rightful state."""
    rightful = InstalledState(
        module=module,
        at=float(version),
        version=version,
        token=b"t%d" % version,
        predecessor=b"t%d" % (version - 1) if version else b"",
        signers=frozenset({"alice", "bob"}),
        governors=frozenset({"alice", "bob", "carol"}),
        needed=2,
    )
    return replace(rightful, **changed)  # type: ignore[arg-type]


def find_violations(*calls: Call, **facts: object) -> list[str]:
    """Return which invariants the judge finds broken."""
    return sorted(
        {violation.invariant for violation in check_invariants(History(calls=list(calls), **facts)).violations}
    )  # type: ignore[arg-type]


VALID_HISTORIES = {
    "an empty history": [],
    "a key that works": [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DECRYPT],
    "a closed key that refuses": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        SUCCESSFUL_DISABLE,
        mark_refused(DECRYPT_CALL, "DisabledException"),
    ],
    "a key that was opened again": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        SUCCESSFUL_DISABLE,
        SUCCESSFUL_ENABLE,
        SUCCESSFUL_DECRYPT,
    ],
    "a key that may have been opened again": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        SUCCESSFUL_DISABLE,
        make_call("EnableKey", 3, key_id=KEY),
        SUCCESSFUL_DECRYPT,
    ],
    "a key that may have been closed": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        make_call("DisableKey", 2, key_id=KEY),
        mark_refused(DECRYPT_CALL, "DisabledException"),
    ],
    "a close that overlaps the use": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        mark_succeeded(make_call("DisableKey", 5.05, key_id=KEY)),
        SUCCESSFUL_DECRYPT,
    ],
    "a wrong context that is refused": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        mark_refused(replace(DECRYPT_CALL, context={}), "InvalidCiphertextException"),
    ],
    "a key that nobody was given": [mark_refused(make_call("Encrypt", 1, key_id="other"), "NotFoundException")],
    "a call without an answer": [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, DECRYPT_CALL],
    "a rotated key": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        mark_succeeded(make_call("RotateKeyOnDemand", 2, key_id=KEY)),
        mark_succeeded(make_call("Encrypt", 3, key_id=KEY, plaintext=b"q"), ciphertext=b"second", version=2),
    ],
    "a ciphertext that moved": [
        SUCCESSFUL_CREATE,
        SUCCESSFUL_ENCRYPT,
        mark_succeeded(make_call("ReEncrypt", 2, key_id=KEY, ciphertext=BLOB, context=CONTEXT), ciphertext=b"moved"),
        mark_succeeded(make_call("Decrypt", 3, ciphertext=b"moved"), plaintext=b"p"),
    ],
    "a data key that nobody saw": [
        SUCCESSFUL_CREATE,
        mark_succeeded(make_call("GenerateDataKeyWithoutPlaintext", 2, key_id=KEY), ciphertext=b"data key"),
        mark_succeeded(make_call("Decrypt", 3, ciphertext=b"data key"), plaintext=b"unknown"),
    ],
}


@pytest.mark.parametrize("name", VALID_HISTORIES)
def test_a_valid_history_passes(name: str) -> None:
    """What rightly happened is not called a breach."""
    assert find_violations(*VALID_HISTORIES[name]) == []


INVALID_HISTORIES = {
    "a key is not found": (
        "I1",
        [SUCCESSFUL_CREATE, mark_refused(make_call("Encrypt", 1, key_id=KEY), "NotFoundException")],
    ),
    "a ciphertext opens no more": (
        "I1",
        [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, mark_refused(DECRYPT_CALL, "InvalidCiphertextException")],
    ),
    "an open key refuses": (
        "I1",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            SUCCESSFUL_DISABLE,
            SUCCESSFUL_ENABLE,
            mark_refused(DECRYPT_CALL, "DisabledException"),
        ],
    ),
    "a key answers for another": ("I3", [mark_succeeded(make_call("Encrypt", 1, key_id="k2"), ciphertext=BLOB)]),
    "another plaintext": ("I3", [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, mark_succeeded(DECRYPT_CALL, plaintext=b"q")]),
    "another context is accepted": (
        "I3",
        [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, mark_succeeded(replace(DECRYPT_CALL, context={}), plaintext=b"p")],
    ),
    "a ciphertext of nobody opens": (
        "I3",
        [SUCCESSFUL_CREATE, mark_succeeded(replace(DECRYPT_CALL, ciphertext=b"x"), plaintext=b"p")],
    ),
    "another key opens it": (
        "I3",
        [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, mark_succeeded(DECRYPT_CALL, key_id="k2", plaintext=b"p")],
    ),
    "a moved ciphertext holds something else": (
        "I3",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            mark_succeeded(
                make_call("ReEncrypt", 2, key_id=KEY, ciphertext=BLOB, context=CONTEXT), ciphertext=b"moved"
            ),
            mark_succeeded(make_call("Decrypt", 3, ciphertext=b"moved"), plaintext=b"q"),
        ],
    ),
    "a moved ciphertext opens with its old context": (
        "I3",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            mark_succeeded(
                make_call("ReEncrypt", 2, key_id=KEY, ciphertext=BLOB, context=CONTEXT, new_context={"n": "n"}),
                ciphertext=b"moved",
            ),
            mark_succeeded(make_call("Decrypt", 3, ciphertext=b"moved", context=CONTEXT), plaintext=b"p"),
        ],
    ),
    "an old version encrypts": (
        "I3",
        [
            SUCCESSFUL_CREATE,
            mark_succeeded(make_call("RotateKeyOnDemand", 2, key_id=KEY)),
            mark_succeeded(make_call("Encrypt", 3, key_id=KEY), ciphertext=b"second", version=1),
        ],
    ),
    "a version encrypts that is not made yet": (
        "I3",
        [SUCCESSFUL_CREATE, mark_succeeded(make_call("Encrypt", 3, key_id=KEY), ciphertext=b"second", version=2)],
    ),
    "a disabled key serves": ("I9", [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DISABLE, SUCCESSFUL_DECRYPT]),
    "a key that is pending deletion serves": (
        "I9",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            mark_succeeded(make_call("ScheduleKeyDeletion", 2, key_id=KEY)),
            SUCCESSFUL_DECRYPT,
        ],
    ),
    "a key serves that was opened only before it was closed": (
        "I9",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            replace(SUCCESSFUL_ENABLE, invoked=1.0, returned=1.1),
            SUCCESSFUL_DISABLE,
            SUCCESSFUL_DECRYPT,
        ],
    ),
    "a closed key gives its ciphertext to another": (
        "I9",
        [
            SUCCESSFUL_CREATE,
            SUCCESSFUL_ENCRYPT,
            SUCCESSFUL_DISABLE,
            mark_succeeded(
                make_call("ReEncrypt", 5, key_id="k2", ciphertext=BLOB, context=CONTEXT), key_id="k2", ciphertext=b"m"
            ),
        ],
    ),
}


@pytest.mark.parametrize("name", INVALID_HISTORIES)
def test_a_violation_in_a_response_is_found(name: str) -> None:
    """Each kind of wrong answer is found under its own invariant."""
    invariant, calls = INVALID_HISTORIES[name]
    assert find_violations(*calls) == [invariant]


def test_data_missing_from_the_final_read_counts_as_lost() -> None:
    """A ciphertext and a key that the closing reading does not use are lost, unless the key is closed."""
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, LATER_DECRYPT, closing=8.0) == []
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DECRYPT, closing=8.0) == ["I1"]
    assert find_violations(SUCCESSFUL_CREATE, closing=8.0) == ["I1"]
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DISABLE, closing=8.0) == []
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, closing=8.0, ended={KEY: 7.0}) == []


def test_a_shredded_key_must_not_work() -> None:
    """A key that was shredded neither encrypts nor decrypts, and its ciphertext moves to no other key."""
    moved = mark_succeeded(
        make_call("ReEncrypt", 5, key_id="k2", ciphertext=BLOB, context=CONTEXT),
        key_id="k2",
        ciphertext=b"m",
        version=1,
    )
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, ended={KEY: 4.0}) == []
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DECRYPT, ended={KEY: 4.0}) == ["I2"]
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, moved, ended={KEY: 4.0}) == ["I2"]


def test_an_attacker_must_not_decrypt_with_a_shredded_key() -> None:
    """A key that lives may; one that ended may have before."""
    assert find_violations(SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, openings=[AttackerDecryption(KEY, 5.0)]) == []
    assert (
        find_violations(
            SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, ended={KEY: 6.0}, openings=[AttackerDecryption(KEY, 5.0)]
        )
        == []
    )
    assert find_violations(
        SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, ended={KEY: 4.0}, openings=[AttackerDecryption(KEY, 5.0)]
    ) == ["I2"]


@pytest.mark.parametrize(
    "written",
    [
        SECRET,
        SECRET.hex().encode(),
        SECRET.hex().upper().encode(),
        base64.b64encode(SECRET),
        base64.b64encode(b"1" + SECRET + b"1"),
        base64.b64encode(b"22" + SECRET + b"2"),
        base64.urlsafe_b64encode(b"\xff\xfe" + SECRET),
    ],
)
def test_a_plaintext_key_is_found_in_every_encoding(written: bytes) -> None:
    """A key outside the modules is found raw, in hexadecimal, and in base64, wherever it begins."""
    for place in range(60):
        exposure = Exposure("log", place * b"." + written + b"....")
        assert find_violations(secrets={"a key": SECRET, "another": OTHER_SECRET}, exposures=[exposure]) == ["I4"]
    assert find_violations(secrets={"a key": SECRET}, exposures=[Exposure("log", b"nothing")]) == []


def test_both_base64_alphabets_are_found() -> None:
    """Both alphabets of base64 are searched for."""
    secret = bytes([0xFB, 0xEF, 0xBE] * 8)
    assert base64.b64encode(secret)[:-1] in list_encodings(secret)
    assert base64.urlsafe_b64encode(secret)[:-1] in list_encodings(secret)


STATES = [
    make_observed_state("m1", 0),
    make_observed_state("m2", 0),
    make_observed_state("m1", 1),
    make_observed_state("m2", 1),
]


def test_valid_states_pass() -> None:
    """A chain that each predecessor's operators signed is no breach."""
    assert find_violations(installed=STATES) == []


@pytest.mark.parametrize(
    ("invariant", "observed_state"),
    [
        ("I5", make_observed_state("m1", 2, signers=frozenset({"alice"}))),
        ("I5", make_observed_state("m1", 2, signers=frozenset({"alice", "mallory"}))),
        ("I5", make_observed_state("m1", 2, signers=frozenset())),
        ("I6", make_observed_state("m1", 1, token=b"other", at=2.0)),
        ("I6", make_observed_state("m1", 0, at=2.0)),
        ("I6", make_observed_state("m1", 2, predecessor=b"t0")),
    ],
)
def test_a_violation_in_a_state_is_found(invariant: str, observed_state: InstalledState) -> None:
    """Too few or foreign signatures, a fork, a step back and a wrong predecessor are found."""
    assert find_violations(installed=[*STATES, observed_state]) == [invariant]


def test_a_state_with_an_unknown_predecessor_is_found() -> None:
    """Nobody can say who should have signed a state whose predecessor was never seen."""
    assert "I5" in find_violations(installed=[*STATES, make_observed_state("m1", 2, predecessor=b"unknown")])


def test_a_threshold_of_zero_still_requires_one_signer() -> None:
    """A state without a quorum is not taken for one whose quorum is met."""
    free = [make_observed_state("m1", 0, needed=0), make_observed_state("m1", 1, signers=frozenset(), needed=0)]
    assert find_violations(installed=free) == ["I5"]


def test_a_result_without_its_audit_record_is_found() -> None:
    """Whatever is released has a record, durable before the client was told; more do no harm."""
    history, made = [SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DECRYPT], AuditRecord("e", 1.05)
    assert find_violations(*history, audit=[made, AuditRecord("r", 5.05)]) == []
    assert find_violations(*history, audit=[made]) == ["I7"]
    assert find_violations(*history, audit=[made, AuditRecord("r", 5.2)]) == ["I7"]
    twice = [AuditRecord("r", 5.05), AuditRecord("r", 5.2)]
    assert (
        find_violations(*history, audit=[made, *twice]) == find_violations(*history, audit=[*twice[::-1], made]) == []
    )


def test_a_repeated_nonce_is_found() -> None:
    """Two things under one key and nonce are a breach; the same thing seen twice is not."""
    seen = Sealing(b"key", b"nonce", b"first")
    assert find_violations(sealings=[seen, seen, Sealing(b"other", b"nonce", b"second")]) == []
    assert find_violations(sealings=[seen, Sealing(b"key", b"nonce", b"second")]) == ["I8"]


def test_bounded_staleness_is_allowed() -> None:
    """A second front end may serve from its cache for as long as the bound says, and no longer."""
    history = History(calls=[SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DISABLE, SUCCESSFUL_DECRYPT])
    assert check_invariants(history, staleness=3.0).violations == ()
    assert [violation.invariant for violation in check_invariants(history, staleness=1.0).violations] == ["I9"]


def test_unchecked_invariants_are_reported() -> None:
    """An invariant about which nothing was recorded is not reported as holding, and cannot be required."""
    report = check_invariants(History(calls=[SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DECRYPT]))
    assert report.not_recorded == ("I1", "I2", "I4", "I5", "I6", "I7", "I8", "I9")
    assert "I7: not recorded" in str(report)
    report.require("I3")
    with pytest.raises(AssertionError, match="I7: not recorded"):
        report.require("I3", "I7")


def test_a_violation_fails_the_requirement() -> None:
    """A report with a breach raises, whatever is required."""
    report: Report = check_invariants(
        History(calls=[SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT, SUCCESSFUL_DISABLE, SUCCESSFUL_DECRYPT])
    )
    with pytest.raises(AssertionError, match="I9: Decrypt of c"):
        report.require()


def test_a_trace_distinguishes_two_histories() -> None:
    """The same record has the same digest, another one another."""
    one = History(calls=[SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT], installed=[*STATES])
    assert (
        one.compute_digest()
        == History(calls=[SUCCESSFUL_CREATE, SUCCESSFUL_ENCRYPT], installed=[*STATES]).compute_digest()
    )
    assert one.compute_digest() != History(calls=[SUCCESSFUL_CREATE], installed=[*STATES]).compute_digest()


def test_the_history_records_the_outcome_of_each_call() -> None:
    """Acknowledged, refused and unknown are three ends."""
    history = History()
    history.record_success(DECRYPT_CALL, 6.0, CallResponse(key_id=KEY))
    history.record_rejection(DECRYPT_CALL, 6.0, "DisabledException")
    history.record_unknown_outcome(DECRYPT_CALL, "EndpointConnectionError")
    assert [ended.fate for ended in history.calls] == [CallOutcome.DONE, CallOutcome.REFUSED, CallOutcome.UNKNOWN]
