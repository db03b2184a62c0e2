"""The encoding of the files that AWS clients read."""

import locale
import sys

from keystead.client import aws_files


def test_windows_gets_its_code_page_also_in_utf8_mode(monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")
    monkeypatch.setattr(locale, "getencoding", lambda: "cp1252")
    monkeypatch.setattr(locale, "getpreferredencoding", lambda **_: "utf-8")
    assert aws_files.encode_settings("José") == b"Jos\xe9"
