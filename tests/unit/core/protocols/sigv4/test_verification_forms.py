"""Forms of requests: how much of what came before is remembered."""

from keystead.core.protocols.sigv4.canonical import SignedRequest
from keystead.core.protocols.sigv4.verification import RequestTemplateCache
from tests.cache_memory import expect_full_charge

REGION = "eu-central-1"
SIGNED_HEADER_NAMES = "host;x-amz-date;x-amz-target"


def parse_access_key_id(forms: RequestTemplateCache, access_key_id: str, query: bytes = b"") -> str:
    """Return whose request it is, signed with an access key."""
    scope = f"{access_key_id}/20260101/{REGION}/kms/aws4_request"
    header = f"AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders={SIGNED_HEADER_NAMES}, Signature={'0' * 64}"
    names = f"{SIGNED_HEADER_NAMES};authorization".encode()
    request = SignedRequest(query, names, (b"h", b"d", b"t", header.encode()), bytes(32))
    form, signature = forms.get_template(request, header.encode(), b"t")
    assert signature == b"0" * 64
    return form.authorization.access_key_id


def test_unauthenticated_requests_cannot_grow_the_template_cache_without_limit() -> None:
    """However many access keys are claimed, and however much is sent, little is remembered, and all is recognized."""
    forms = RequestTemplateCache(frozenset({REGION}))
    known = vars(forms)["_cache"]
    assert parse_access_key_id(forms, "AKIAEXAMPLEEXAMPLE22", b"x" * 2_000) == "AKIAEXAMPLEEXAMPLE22"
    assert not known
    with expect_full_charge():
        for number in range(200):
            assert parse_access_key_id(forms, f"AKIA{number:016}") == f"AKIA{number:016}"
