"""Runs services whose modules' secrets contain marks, to search for them outside the modules."""

import asyncio
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.host.data_directory import repository_of
from keystead.persistence.copying import copy_to_sqlite
from keystead.persistence.engine import is_url
from tests.acceptance.marking.sitecustomize import MASKED, mark
from tests.acceptance.service import Service, running
from tests.simulators.history import Exposure

MARKS = {name: mark(name) for name in MASKED}
"""The first bytes of secrets, by purpose."""
_MARKING = Path(__file__).parent / "marking"


@contextmanager
def running_marked_service(folder: Path) -> Iterator[Service]:
    """Run an installation in a new directory; every secret that its modules generate contains a mark."""
    path = os.pathsep.join(filter(None, (str(_MARKING), os.environ.get("PYTHONPATH"))))
    environment = {"PYTHONPATH": path, "KEYSTEAD_MARKED": str(folder / "marked")}
    with running(folder / "data", environment=environment) as service:
        yield service


def marked(service: Service) -> Counter[str]:
    """Return the number of marked secrets so far, by purpose."""
    return Counter((service.data.parent / "marked").read_text().split())


def files(root: Path) -> Iterator[Path]:
    """Return every file below a directory, except sockets."""
    return (path for path in sorted(root.rglob("*")) if path.is_file())


def written_by(service: Service) -> Iterator[Exposure]:
    """Yield the service's files and output, and the content of its database."""
    yield Exposure("the output", "".join(service.lines).encode())
    if is_url(repository := repository_of(service.data)):
        copy = service.data.parent / "copy.sqlite"
        asyncio.run(copy_to_sqlite(repository, copy))
        yield Exposure("the database", copy.read_bytes())
        copy.unlink()
    for path in files(service.data):
        yield Exposure(str(path.relative_to(service.data)), path.read_bytes())
