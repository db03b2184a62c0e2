"""What ``keystead objects decrypt`` does with a file that exists."""

import pytest

from keystead.admin.objects import decrypt
from keystead.errors import ForbiddenError


def test_an_existing_file_passes_only_with_the_content_of_the_object(tmp_path, monkeypatch):
    async def write_plaintext(_name, write, *_):
        write(b"report")
        return len(b"report")

    def decrypt_over(content):
        file.write_bytes(content)
        return decrypt.decrypt_object(decrypt.ObjectName("bucket", "key", None), file, "", None, force=False)

    file = tmp_path / "report"
    monkeypatch.setattr(decrypt, "_decrypt", write_plaintext)
    assert not decrypt_over(b"report").changed
    with pytest.raises(ForbiddenError, match="has other content"):
        decrypt_over(b"resort")
    assert file.read_bytes() == b"resort"
