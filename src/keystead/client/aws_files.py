"""Finds, reads and encodes the user's AWS configuration files as the AWS CLI and boto3 do."""

import locale
import os
import sys
from pathlib import Path

from keystead.client.streams import read_file
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError
from keystead.primitives import presence


def locate_config_file() -> Path:
    """Return the path of the file with the profiles."""
    return _locate_file("AWS_CONFIG_FILE", "~/.aws/config")


def locate_credentials_file() -> Path:
    """Return the path of the file with the access keys."""
    return _locate_file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")


def read_settings(path: Path) -> str:
    """Return the text of such a file; empty if it does not exist. Raises OperatorError."""
    content = read_file(path) if presence.exists(path) else b""
    encoding = _get_encoding()
    try:
        return decode_text(content) if encoding == "UTF-8" else content.decode(encoding)
    except FormatError, UnicodeDecodeError:
        raise ForbiddenError(f"cannot read {path} as text", f"save the file as {encoding}") from None


def encode_settings(text: str) -> bytes:
    """Return the content for such a file; raises UnicodeEncodeError."""
    return text.encode(_get_encoding())


def _locate_file(variable: str, default: str) -> Path:
    return Path(os.path.expandvars(os.environ.get(variable) or default)).expanduser()


def _get_encoding() -> str:
    # On Windows, AWS clients use the system's code page. In UTF-8, a path below C:\Users\José would name no file.
    # Unlike getpreferredencoding, getencoding ignores UTF-8 mode, which is the default from Python 3.15 on.
    return locale.getencoding() if sys.platform == "win32" else "UTF-8"
