"""Messages between an operator's computer and a pod."""

from io import BytesIO

import pytest

from keystead.admin.cluster.pipe import Pipe, PipeClosedError


def test_a_message_over_the_limit_is_refused_with_its_size():
    stream = BytesIO()
    pipe = Pipe(stream, stream)
    pipe.send(bytes(8))
    pipe.send(bytes(9))
    stream.seek(0)
    assert pipe.receive(bytes, 10) == bytes(8)
    with pytest.raises(PipeClosedError, match="11 bytes, but the limit is 10"):
        pipe.receive(bytes, 10)
