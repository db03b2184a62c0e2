"""Splits PostgreSQL URLs, which unlike other URLs can list several servers."""

import re
from urllib.parse import SplitResult, urlsplit


def split_database_url(url: str) -> SplitResult:
    """Return the parts of a URL. In newer Pythons, ``urlsplit`` rejects a list that has an IPv6 address."""
    authority = re.match(r"\w+://([^/?#]+)", url)
    if authority is None:
        return urlsplit(url)
    return urlsplit(url.replace(f"//{authority[1]}", "//servers", 1))._replace(netloc=authority[1])
