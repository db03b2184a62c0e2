"""HTTP parsing: requests do not depend on how the network splits them, and survive a round trip."""

from keystead.transport.http.parsing import HttpLimits, RequestReader, RequestRejected

LIMITS = HttpLimits(max_head_bytes=600, max_headers=10, max_body_bytes=256)
"""Small enough to be reached."""
_FRAMING_HEADERS = (b"content-length", b"transfer-encoding", b"connection", b"upgrade", b"expect")
_HEAD = b"POST / HTTP/1.1\r\nHost: kms.example\r\nX-Amz-Target: TrentService.Encrypt\r\n"
SEEDS = (
    _HEAD + b"Content-Length: 2\r\n\r\n{}" + _HEAD + b"Connection: close\r\n\r\n",
    _HEAD + b"Transfer-Encoding: chunked\r\n\r\n2;a=b\r\n{}\r\n0\r\n\r\n",
    _HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\nX-Amz-Checksum-Crc32: AAAAAA==\r\n\r\n",
    _HEAD + b"Expect: 100-continue\r\nContent-Length: 2\r\n\r\n{}",
    b"GET /healthz?a=b HTTP/1.0\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
    b"GET http://kms.example/a?b HTTP/1.1\r\nHost: kms.example\r\n\r\n\r\n",
)


def check(data):
    """Check one input, whose first byte chooses where the network splits the rest."""
    split, stream = data[:1], data[1:]
    middle = len(stream) * int.from_bytes(split) // 255
    whole = _read(stream)
    assert _read(stream[:middle], stream[middle:]) == whole
    for request in whole[0]:
        ((again,), rejection) = _read(_serialize(request))
        assert rejection is None
        assert _get_meaning(again) == _get_meaning(request)


def _read(*pieces):
    """Return the requests, and why the client is rejected."""
    reader = RequestReader(LIMITS, "192.0.2.7", secure=True)
    rejection = None
    try:
        for piece in pieces:
            reader.feed(piece)
    except RequestRejected as rejected:
        rejection = rejected.reason
    requests = list(reader.requests)
    assert reader.memory_bytes >= sum(request.size for request in requests)
    reader.close()
    assert reader.memory_bytes == 0
    return requests, rejection


def _get_meaning(request):
    return request.method, request.path, request.query, _list_end_to_end_headers(request), request.body


def _list_end_to_end_headers(request):
    """Return all headers but those about the connection."""
    names = request.names.text.split(b";") if request.values else ()
    return [pair for pair in zip(names, request.values, strict=True) if pair[0] not in _FRAMING_HEADERS]


def _serialize(request):
    """Return the request with the simplest framing."""
    target = request.path + (b"?" + request.query if request.query else b"")
    headers = [
        b"%b: %b\r\n" % pair
        for pair in (*_list_end_to_end_headers(request), (b"content-length", b"%d" % len(request.body)))
    ]
    version = b"1.0" if request.names.host is None else b"1.1"
    return b"".join((request.method, b" ", target, b" HTTP/%b\r\n" % version, *headers, b"\r\n", request.body))
