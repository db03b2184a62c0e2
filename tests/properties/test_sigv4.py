"""Signature Version 4, compared with botocore's signer, and for arbitrary requests."""

import hashlib
import string
from collections.abc import Callable
from datetime import UTC, datetime

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.protocols.sigv4.canonical import SignedRequest, derive_signing_key
from keystead.core.protocols.sigv4.verification import RequestTemplateCache, parse_signed_request, verify
from keystead.errors import ServiceError
from tests.simulators.front_end import split_headers

REGION = "eu-central-1"
TEMPLATE_CACHE = RequestTemplateCache(frozenset({REGION}))
SECRET = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
ACCESS_KEY = "AKIAEXAMPLEEXAMPLE22"
names = st.text(string.ascii_lowercase + string.digits, min_size=1, max_size=10).map(lambda name: f"x-amz-meta-{name}")
values = st.text(st.characters(min_codepoint=0x21, max_codepoint=0x7E) | st.just(" "), max_size=30)
extra_headers = st.dictionaries(names, values, max_size=4)
secrets = st.text(string.ascii_letters + string.digits + "/+", min_size=40, max_size=40)
tokens = st.none() | st.text(string.ascii_letters + "/+=", min_size=1, max_size=60)


@given(body=st.binary(max_size=200), extra=extra_headers, secret=secrets, token=tokens)
def test_a_request_signed_by_botocore_is_accepted_until_its_body_changes(
    body: bytes, extra: dict[str, str], secret: str, token: str | None
) -> None:
    request = AWSRequest(
        method="POST",
        url="https://kms.eu-central-1.example/",
        data=body,
        headers={"Host": "kms.eu-central-1.example", "X-Amz-Target": "TrentService.Decrypt", **extra},
    )
    SigV4Auth(Credentials(ACCESS_KEY, secret, token), "kms", REGION).add_auth(request)
    headers = split_headers(
        (name.lower().encode(), str(value).encode("latin-1")) for name, value in request.headers.items()
    )
    text = request.headers["X-Amz-Date"]
    now = int(datetime.strptime(text, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()) * 1000

    claim = parse_signed_request(SignedRequest(b"", *headers, hashlib.sha256(body).digest()), TEMPLATE_CACHE, now)
    key = derive_signing_key(secret.encode(), claim.template.authorization.date, REGION, "kms")
    verify(claim, key)
    assert claim.target == b"TrentService.Decrypt"

    other = SignedRequest(b"", *headers, hashlib.sha256(body + b"\x00").digest())
    with pytest.raises(ServiceError):
        verify(parse_signed_request(other, TEMPLATE_CACHE, now), key)


PRINTABLE_CHARACTERS = string.ascii_letters + string.digits + string.punctuation
Headers = list[tuple[bytes, bytes]]


def change_one_byte(headers: Headers, data: st.DataObject) -> None:
    """Replace a printable character of a name or value."""
    place = data.draw(st.integers(0, len(headers) - 1))
    part = data.draw(st.integers(0, 1))
    text = bytearray(headers[place][part])
    at = data.draw(st.sampled_from([at for at, byte in enumerate(text) if byte != ord(" ")]))
    text[at] = ord(data.draw(st.sampled_from(PRINTABLE_CHARACTERS.replace(chr(text[at]), ""))))
    changed = [*headers[place]]
    changed[part] = bytes(text)
    headers[place] = (changed[0], changed[1])


def remove_header(headers: Headers, data: st.DataObject) -> None:
    """Remove a header."""
    del headers[data.draw(st.integers(0, len(headers) - 1))]


def repeat_header(headers: Headers, data: st.DataObject) -> None:
    """Repeat a header."""
    headers.insert(data.draw(st.integers(0, len(headers))), data.draw(st.sampled_from(headers)))


def swap_header_values(headers: Headers, data: st.DataObject) -> None:
    """Swap the values of two headers."""
    one, other = data.draw(st.permutations(range(len(headers))))[:2]
    headers[one], headers[other] = (headers[one][0], headers[other][1]), (headers[other][0], headers[one][1])


def truncate_header_value(headers: Headers, data: st.DataObject) -> None:
    """Truncate a value."""
    place = data.draw(st.integers(0, len(headers) - 1))
    name, value = headers[place]
    headers[place] = (name, value[: data.draw(st.integers(0, len(value) - 1))])


MUTATIONS = (change_one_byte, remove_header, repeat_header, swap_header_values, truncate_header_value)


@given(target=st.sampled_from(["Decrypt", "Encrypt", "ListKeys"]), body=st.binary(max_size=20), data=st.data())
def test_a_request_with_a_changed_header_is_refused(target: str, body: bytes, data: st.DataObject) -> None:
    """With an error of the service."""
    headers, now = make_signed_headers(target, body)
    data.draw(st.sampled_from(MUTATIONS))(headers, data)
    with pytest.raises(ServiceError):
        verify_with_known_key(make_signed_request(headers, body), TEMPLATE_CACHE, now)


def make_signed_headers(target: str, body: bytes) -> tuple[Headers, int]:
    """Return the headers of a request signed by botocore, and its time in milliseconds."""
    request = AWSRequest(
        method="POST",
        url="https://kms.eu-central-1.example/",
        data=body,
        headers={"Host": "kms.eu-central-1.example", "X-Amz-Target": f"TrentService.{target}"},
    )
    SigV4Auth(Credentials(ACCESS_KEY, SECRET), "kms", REGION).add_auth(request)
    headers = [(name.lower().encode(), str(value).encode("latin-1")) for name, value in request.headers.items()]
    moment = datetime.strptime(request.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    return headers, int(moment.timestamp()) * 1000


def make_signed_request(headers: Headers, body: bytes) -> SignedRequest:
    """Return the request as a front end passes it on."""
    return SignedRequest(b"", *split_headers(headers), hashlib.sha256(body).digest())


def verify_with_known_key(request: SignedRequest, forms: RequestTemplateCache, now: int) -> None:
    """Verify a request with a single known access key."""
    claim = parse_signed_request(request, forms, now)
    if claim.template.authorization.access_key_id != ACCESS_KEY:
        raise ServiceError("UnrecognizedClientException")
    verify(claim, derive_signing_key(SECRET.encode(), claim.template.authorization.date, REGION, "kms"))


def find_verification_error(request: SignedRequest, forms: RequestTemplateCache, now: int) -> str:
    """Return the error for a request, or an empty string if it is accepted."""
    try:
        verify_with_known_key(request, forms, now)
    except ServiceError as error:
        return str(error)
    return ""


def move_signature_first(value: bytes) -> bytes:
    """Return an Authorization header with the signature first."""
    return b"AWS4-HMAC-SHA256 Signature=%b, %b" % (value[-64:], value[17:-76])


AUTHORIZATION_REWRITES: dict[str, Callable[[bytes], bytes]] = {
    "nothing": lambda value: value,
    "the signature first": move_signature_first,
    "the signature in the place of signed headers": lambda value: move_signature_first(value)[:-64] + value[-64:],
    "the signature in capitals": lambda value: value[:-64] + value[-64:].upper(),
    "the signature cut": lambda value: value[:-1],
    "a space after the signature": lambda value: value + b" ",
    "digits after the signature": lambda value: value + b"00",
    "another service": lambda value: value.replace(b"/kms/", b"/sts/"),
}


@given(
    rewritten=st.sampled_from(sorted(AUTHORIZATION_REWRITES)),
    mutate=st.none() | st.sampled_from(MUTATIONS),
    late=st.sampled_from([0, 300_000, 300_001, -300_001]),
    data=st.data(),
)
def test_cached_request_templates_change_no_decision(
    rewritten: str, mutate: Callable[[Headers, st.DataObject], None] | None, late: int, data: st.DataObject
) -> None:
    headers, now = make_signed_headers("Encrypt", b"{}")
    place = [name for name, _ in headers].index(b"authorization")
    value = headers[place][1]
    for known in (value, move_signature_first(value)):
        headers[place] = (b"authorization", known)
        assert find_verification_error(make_signed_request(headers, b"{}"), TEMPLATE_CACHE, now) == ""
    headers[place] = (b"authorization", AUTHORIZATION_REWRITES[rewritten](value))
    if mutate is not None:
        mutate(headers, data)
    request = make_signed_request(headers, b"{}")
    assert find_verification_error(request, TEMPLATE_CACHE, now + late) == find_verification_error(
        request, RequestTemplateCache(frozenset({REGION})), now + late
    )


header_lists = st.lists(
    st.tuples(
        st.sampled_from([b"authorization", b"host", b"x-amz-date", b"x-amz-target", b"date"]) | st.binary(max_size=8),
        st.binary(max_size=80)
        | st.builds(
            lambda scope, signed, signature: (
                f"AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders={signed}, Signature={signature}".encode()
            ),
            st.text(string.printable, max_size=40),
            st.text(string.printable, max_size=20),
            st.text("0123456789abcdefABCDEF", max_size=70),
        ),
    ),
    max_size=6,
)


@given(headers=header_lists, query=st.binary(max_size=20), now=st.integers(0, 10**14))
def test_any_headers_are_accepted_or_refused_with_a_service_error(
    headers: list[tuple[bytes, bytes]], query: bytes, now: int
) -> None:
    request = SignedRequest(query, *split_headers(headers), bytes(32))
    with pytest.raises(ServiceError):
        verify(parse_signed_request(request, TEMPLATE_CACHE, now), derive_signing_key(b"x", "20261124", REGION, "kms"))
