"""The TLS context for connections to servers with certificates from an authority."""

import ssl


def create_client_context(*, cafile: str | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that verifies a server's certificate chain and host name, by the same rules on every Python.

    It trusts the given certificate authorities, or else those of the system. Raises OSError or ValueError if they
    cannot be loaded.
    """
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    # Python sets both flags by default. STRICT demands extensions that many private authorities omit, such as keyUsage.
    # PARTIAL_CHAIN makes a trust anchor of every listed certificate, even of an intermediate one with an unknown root.
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    return context
