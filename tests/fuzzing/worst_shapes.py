"""Each parser of untrusted input, with its most expensive inputs at its size limit."""

import asyncio
import json
import socket
from base64 import urlsafe_b64encode
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import NamedTuple

import cbor2
from aiohttp import StreamReader
from aiohttp.base_protocol import BaseProtocol

from keystead.client.profile_file import parse_profile_file
from keystead.core import encoding
from keystead.core.identities.issuers import Issuer, parse_key_set
from keystead.core.identities.web_tokens import verify_token
from keystead.core.kmip import messages as kmip_messages
from keystead.core.objects import cors, descriptions, lifecycle
from keystead.core.objects.bucket_creation import parse_bucket_configuration
from keystead.core.objects.document_schemas import rebuild_document
from keystead.core.objects.documents import parse_document
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.document import MAX_POLICY_BYTES, parse_policy
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.protocols import attestation
from keystead.core.protocols.aws_json.constraints import get_body_limit
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_query import decoding as forms
from keystead.core.protocols.aws_query.iam_shapes import CreatePolicyRequest
from keystead.core.text import MAX_FILE_BYTES
from keystead.primitives import age
from keystead.services.storage.bodies import RequestBody
from keystead.services.storage.handlers.deletions import parse_deletions
from keystead.services.storage.handlers.uploads import parse_listed_parts
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient
from keystead.transport.http.parsing import HttpLimits, RequestReader
from keystead.transport.proxy_protocol import parse_header
from tests.fuzzing import formats, kmip_requests, signatures
from tests.simulators.web_tokens import make_key_set, make_signed_token

KIB = 1024
MIB = 1024 * KIB


class Parser(NamedTuple):
    """A parser, the most bytes that reach it, and the functions that build its inputs for a size."""

    parse: Callable[[bytes], object]
    max_bytes: int
    shapes: Mapping[str, Callable[[int], bytes]]


def repeat(start, unit, end=b""):
    return lambda size: start + unit * ((size - len(start) - len(end)) // len(unit)) + end


def number(start, unit, end=b""):
    """Like ``repeat``, with a different number in place of each ``%x``."""

    def build(size):
        content, numbers = bytearray(start), count()
        while len(content) + len(item := unit % next(numbers)) + len(end) <= size:
            content += item
        return bytes(content + end)

    return build


def nest(start, opening, closing, end=b""):
    def build(size):
        depth = (size - len(start) - len(end) - 1) // len(opening + closing)
        return start + opening * depth + b"0" + closing * depth + end

    return build


_LONG_NAME = b"n" * 50_000
_XML = {
    "deep": nest(b"", b"<a>", b"</a>"),
    "wide": repeat(b"<a>", b"<a/>", b"</a>"),
    "wide with text": repeat(b"<a>", b"<Part>ab</Part>cde", b"</a>"),
    "many names": number(b"<a>", b"<element%x/>", b"</a>"),
    "long name": repeat(b"<", b"a", b"/>"),
    "long namespace": number(b'<a xmlns="%b">' % _LONG_NAME, b"<a%x/>" + b" " * 400, b"</a>"),
    "long namespace, one name": repeat(b'<a xmlns="%b">' % (_LONG_NAME * 10), b"<a/>" + b" " * 16, b"</a>"),
    "long namespace of attributes": number(b'<a xmlns:n="%b"' % _LONG_NAME, b' n:a%x=""', b"/>"),
    "many attributes": number(b"<a", b' a%x=">"', b"/>"),
    "many prefixes": number(b"<a>", b'<a xmlns:n%x="n"/>', b"</a>"),
    "references": repeat(b"<a>", b"&#256;", b"</a>"),
    "lines": repeat(b"<a>", b"\n", b"</a>"),
    "long encoding": repeat(b'<?xml version="1.0" encoding="', b"a-", b'"?><a/>'),
}


def _list_json_shapes(start, end):
    return {
        "deep lists": nest(start, b"[", b"]", end),
        "deep objects": nest(start, b'{"a":', b"}", end),
        "many numbers": repeat(start + b"[", b"0,", b"0]" + end),
        "many strings": repeat(start + b"[", b'"ab",', b'""]' + end),
        "many objects": repeat(start + b"[", b"{},", b"{}]" + end),
        "brackets in and between strings": repeat(start + b"[", b'"["]', b"]" + end),
        "many names": number(start + b"{", b'"%x":"",', b'"":0}' + end),
        "repeated name": repeat(start + b"{", b'"a":"",', b'"a":""}' + end),
        "long name": repeat(start + b'{"', b"a", b'":0}' + end),
        "long name of many": number(start + b'{"%b":{' % (b"n" * 500), b'"%x":0,', b'"":0}}' + end),
        "long string": repeat(start + b'"', b"a.", b'"' + end),
        "long number": repeat(start, b"9", end),
    }


def _define_kms_parser(operation, start, end=b"}"):
    return Parser(partial(decode_request, operation), get_body_limit(operation), _list_json_shapes(start, end))


def _define_cbor_parser(operation, member):
    start = b"\xa1" + bytes([0x60 + len(member)]) + member
    shapes = {
        "deep lists": repeat(start, b"\x81", b"\x00"),
        "deep tags": repeat(start, b"\xc1", b"\x00"),
        "many maps": repeat(start + b"\x9f", b"\xa0", b"\xff"),
        "many maps, uncounted": lambda _: repeat(start + b"\x9f", b"\xa1\x60\xa0", b"\xff")(100_000),
        "many names": number(start + b"\xbf", b"\x65%05x\x60", b"\xff"),
        "many chunks": repeat(start + b"\x7f", b"\x61a", b"\xff"),
        "control characters": lambda size: start + b"\x81\x7a" + (size - 99).to_bytes(4) + bytes(size - 99),
        "false length of a list": lambda _: start + b"\x9a\x7f\xff\xff\xff",
        "false length of a blob": lambda _: start + b"\x5a\x7f\xff\xff\xff",
    }
    return Parser(partial(decode_request, operation), get_body_limit(operation), shapes)


_POST = b"POST / HTTP/1.1\r\nHost: a\r\n"
_CHUNKED = _POST + b"Transfer-Encoding: chunked\r\n\r\n"
_HTTP = {
    "many headers": repeat(_POST, b"a:\r\n"),
    "long header": repeat(_POST, b"a"),
    "long number": lambda _: _POST + b"Content-Length: %b\r\n\r\n" % (b"0" * 8_000),
    "many requests": repeat(b"", _POST + b"\r\n"),
    "small chunks": repeat(_CHUNKED + b"80000\r\n%b\r\n" % bytes(0x80000), b"1\r\na\r\n", b"0\r\n\r\n"),
    "chunk of line ends": repeat(_CHUNKED + b"fffff\r\n", b"\r\n"),
    "chunk of last chunks": repeat(_CHUNKED + b"fffff\r\n", b"0\r\n\r\n"),
}


def _read_http(data):
    RequestReader(HttpLimits(), "", secure=False).feed(data)


def _read_http_response(data):
    client = HttpClient(timeout_seconds=60)
    connection = client.create_connection("http", "localhost")
    connection.sock, server = socket.socketpair()
    server.sendall(b"HTTP/1.1 200 OK\r\n" + data)
    server.shutdown(socket.SHUT_WR)
    with suppress(*REQUEST_ERRORS):
        client.send(connection, "GET", "/", None, {}).read()


async def _read_chunked_document(data):
    content = StreamReader(BaseProtocol(asyncio.get_running_loop()), len(data))
    content.feed_data(data)
    content.feed_eof()
    headers = {"x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "x-amz-decoded-content-length": str(MIB)}
    await RequestBody(SimpleNamespace(content=content, headers={}), headers).read(MIB)


def _list_signature_shapes(seed):
    first_line, _, headers = seed.partition(b"\n")
    before, marker, after = seed.partition(b"SignedHeaders=")
    return {
        "many parameters": number(first_line, b"&%x", b"\n" + headers),
        "many escapes": repeat(first_line, b"%", b"\n" + headers),
        "many signed headers": number(before + marker, b"%05x;", after),
        "many spaces": repeat(seed + b"\nhost:", b"a  "),
    }


_CORS_RULE = b"<a><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"
_CORS_END = b"<AllowedHeader>*</AllowedHeader></CORSRule></a>"


def _match_cors_headers(names):
    rules = number(_CORS_RULE, b"<AllowedHeader>x%x*</AllowedHeader>", _CORS_END)(64 * KIB)
    cors.build_cors_headers(rules, "https://a.example", "GET", names.decode().split(","))


def _read_lifecycle_rules(data):
    document = rebuild_document("PutBucketLifecycleConfiguration", data)
    lifecycle.check_lifecycle_rules(document)
    lifecycle.translate_rules_for_object_store(document)


_STATEMENT = b'{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"*","Principal":'
_RESOURCE = _STATEMENT + b'"*","Resource":"arn:aws:s3:::'
_POLICY = _list_json_shapes(_STATEMENT + b'"*","Condition":{"StringLike":{"aws:userid":', b"}}}}") | {
    "wildcards": repeat(_RESOURCE, b"*abcdefghi", b'"}}'),
    "variables": repeat(_RESOURCE, b"${aws:userid}", b'"}}'),
    "unfinished variable": repeat(_RESOURCE + b"${a,", b" ", b'"}}'),
    "long principal": repeat(_STATEMENT + b'{"Service":"', b"a.", b'"}}}'),
}


def _read_policy(data):
    find_policy_principals(data.decode())
    compile_policy(parse_policy(data))


_FORM_START = b"Action=CreatePolicy&Version=2010-05-08"
_FORM = {
    "deep": repeat(_FORM_START + b"&a", b".a", b"="),
    "wide": number(_FORM_START, b"&a%x" + b".abcdefghijklmnopq" * 7 + b"="),
    "repeats": repeat(_FORM_START, b"&a="),
    "long value": repeat(_FORM_START + b"&Path=", b"/a"),
    "many escapes": repeat(_FORM_START + b"&Path=", b"%41"),
}
_ISSUER = Issuer(name="i", url="i", audiences=("a",), keys=parse_key_set(json.dumps(make_key_set()).encode()))
_CLAIMS = _list_json_shapes(b'{"iss":"i","aud":"a","sub":"s","exp":9,"groups":', b"}")


def _read_token(claims):
    try:
        token = make_signed_token(json.loads(claims))
    except RecursionError, ValueError:  # the parser fails before it looks at the signature
        token = f"e30.{urlsafe_b64encode(claims).decode().rstrip('=')}."
    verify_token(token, [_ISSUER], 0)


def _build_ttlv_header(length, kind=b"\1"):
    return b"\x42\0\x78" + kind + length.to_bytes(4)


_TTLV = {
    "deep": lambda size: b"".join(map(_build_ttlv_header, range(size - 8, -1, -8))),
    "wide": lambda size: repeat(_build_ttlv_header(size - 8), _build_ttlv_header(0))(size),
    "long number": lambda size: repeat(_build_ttlv_header(size - 8, b"\4"), b"\1")(size),
    "false length": lambda _: _build_ttlv_header(2**32 - 8),
}
_CBOR = {
    "deep": repeat(b"", b"\x81", b"\0"),
    "wide": lambda size: repeat(b"\x9a" + (size - 5).to_bytes(4), b"\x80")(size),
    "many names": number(b"\xba\0\xff\xff\xff", b"\x65%05x\0"),
    "false lengths": repeat(b"", b"\x9a\x7f\xff\xff\xff"),
    "false length of bytes": lambda _: b"\x5a\x7f\xff\xff\xff",
}
_MESSAGE_PACK = {
    "deep": repeat(b"", b"\x91", b"\0"),
    "wide": lambda size: repeat(b"\xdd" + (size - 5).to_bytes(4), b"\x90")(size),
    "false lengths": repeat(b"", b"\xdd\x7f\xff\xff\xff"),
}


def _read_attestation(payload):
    attestation.parse_attestation_document(cbor2.dumps([cbor2.dumps({1: -35}), {}, payload, b""]))


def _read_own_formats(data):
    for selector in range(256):
        formats.check(bytes([selector]) + data)


PARSERS = {
    "HTTP": Parser(_read_http, MIB, _HTTP),
    "HTTP responses": Parser(
        _read_http_response,
        32 * KIB,
        {
            "many headers": repeat(b"", b"a:\r\n"),
            "false length": lambda _: b"Content-Length: 99999999999\r\n\r\n",
            "false length of a chunk": lambda _: b"Transfer-Encoding: chunked\r\n\r\nffffffffffffffffff\r\n",
        },
    ),
    "PROXY headers": Parser(parse_header, 64 * KIB, {"wide": repeat(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xf0", b"\0")}),
    "signatures for keys": Parser(signatures.check_kms, 16 * KIB, _list_signature_shapes(signatures.KMS_SEEDS[0])),
    "signatures for objects": Parser(signatures.check_s3, 32 * KIB, _list_signature_shapes(signatures.S3_SEEDS[0])),
    "KMS: unknown member": _define_kms_parser("Encrypt", b'{"Unknown":'),
    "KMS: map": _define_kms_parser("Encrypt", b'{"EncryptionContext":'),
    "KMS: list": _define_kms_parser("Decrypt", b'{"GrantTokens":'),
    "KMS: structures": _define_kms_parser("CreateKey", b'{"Tags":'),
    "KMS: pattern": _define_kms_parser("CreateGrant", b'{"GranteeServicePrincipal":'),
    "CBOR: batch": _define_cbor_parser("Keystead.EncryptBatch", b"Items"),
    "CBOR: list": _define_cbor_parser("Keystead.EncryptBatch", b"GrantTokens"),
    "CBOR: map": _define_cbor_parser("Encrypt", b"EncryptionContext"),
    "KMS: batch": _define_kms_parser("Keystead.EncryptBatch", b'{"Items":'),
    "KMS: list in a batch": _define_kms_parser("Keystead.EncryptBatch", b'{"GrantTokens":'),
    "KMS: map in a batch": _define_kms_parser("Keystead.EncryptBatch", b'{"Items":[{"EncryptionContext":', b"}]}"),
    "policies": Parser(_read_policy, MAX_POLICY_BYTES, _POLICY),
    "forms": Parser(
        lambda data: forms.convert_parameters(forms.decode(data), CreatePolicyRequest), forms.MAX_BODY_BYTES, _FORM
    ),
    "tokens of identity providers": Parser(_read_token, 15_000, _CLAIMS),
    "keys of identity providers": Parser(parse_key_set, 256 * KIB, _list_json_shapes(b'{"keys":', b"}")),
    "chunked documents": Parser(
        lambda data: asyncio.run(_read_chunked_document(data)),
        6 * MIB + 5,
        {
            "small chunks": repeat(b"", b"1\r\na\r\n", b"0\r\n\r\n"),
            "long line": repeat(b"1;", b"a"),
            "many trailers": repeat(b"0\r\n", b"a:\r\n"),
        },
    ),
    "XML: objects to delete": Parser(partial(parse_deletions, "bucket"), 2 * MIB, _XML),
    "XML: parts": Parser(parse_listed_parts, 2 * MIB, _XML),
    "XML: new bucket": Parser(parse_bucket_configuration, MIB, _XML),
    "XML: lifecycle rules": Parser(
        _read_lifecycle_rules,
        MIB,
        {"repeats": repeat(b"<a><Rule><Status>Enabled</Status>", b"<Transition/>", b"</Rule></a>")},
    ),
    "XML: object store": Parser(parse_document, 16 * MIB, {"wide": _XML["wide"], "deep": _XML["deep"]}),
    "CORS headers": Parser(
        _match_cors_headers, 32 * KIB, {"repeats": repeat(b"", b"a,"), "long names": number(b"", b"%0300x,")}
    ),
    "tags in a header": Parser(
        lambda data: descriptions.parse_tagging_header(data.decode()),
        64 * KIB,
        {"wide": number(b"", b"%x&"), "many escapes": repeat(b"", b"%")},
    ),
    "KMIP": Parser(kmip_requests.check, kmip_messages.MAX_REQUEST_BYTES, _TTLV),
    "attestation documents": Parser(_read_attestation, attestation.MAX_DOCUMENT_BYTES - 16, _CBOR),
    "signed documents": Parser(partial(encoding.load_cbor, description="CBOR"), encoding.MAX_DOCUMENT_BYTES, _CBOR),
    "tokens, records and messages": Parser(_read_own_formats, MIB, _MESSAGE_PACK),
    "profiles": Parser(
        lambda data: parse_profile_file(data.decode()),
        MAX_FILE_BYTES,
        {
            "many sections": number(b"", b"[%x]\n"),
            "invalid lines": repeat(b"[a]\n", b"a\n"),
            "spaces": repeat(b"[a]\na", b" ", b"a"),
        },
    ),
    "age headers": Parser(
        age.parse_header,
        age.MAX_HEADER_BYTES,
        {"wide": repeat(b"age-encryption.org/v1\n", b"-> a\n\n"), "long": repeat(b"age-encryption.org/v1\n->", b" a")},
    ),
}
