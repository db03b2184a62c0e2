"""The TLS context for connections to servers with certificates from an authority."""

import ssl


def create_client_context(*, cafile: str | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that verifies a server's certificate chain and host name, by the same rules on every Python.

    It trusts the given certificate authorities, or else those of the system. Raises OSError or ValueError if they
    cannot be loaded.
    """
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)  # noqa: TID251 - corrected below
    # Python sets both flags by default. STRICT demands extensions that many private authorities omit, such as keyUsage.
    # PARTIAL_CHAIN makes a trust anchor of every listed certificate, even of an intermediate one with an unknown root.
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    return context


def disable_strict_checks_in_urllib3() -> None:
    """Let the contexts that urllib3 makes in this process accept the same authorities as ``create_client_context``.

    It makes them for the exporter of traces and for botocore's HTTPS proxies, neither of which takes a context.
    """
    from urllib3.util import ssl_  # noqa: PLC0415 - most services never load it

    ssl_.VERIFY_X509_STRICT = 0  # type: ignore[attr-defined,assignment]
