"""Keeps the background tasks of the authentication service running, whatever input they receive."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from keystead.errors import KeysteadError


@contextmanager
def report_errors(report: Callable[[str], object]) -> Iterator[None]:
    """Catch any exception in the ``with`` block, and pass a description of the exception to ``report``.

    An uncaught exception in a background task would stop the service, and then no request could use any key. If the
    cause were bad input from an identity provider or another host, the service would stop again after each restart.
    """
    try:
        yield
    except (KeysteadError, OSError) as error:
        report(str(error))
    except Exception as error:  # noqa: BLE001 - only its type is reported, because its message may contain a secret
        report(f"unexpected {type(error).__name__}")
