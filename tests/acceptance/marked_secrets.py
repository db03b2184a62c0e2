"""Runs services whose modules' secrets contain marks, to search for them outside the modules."""

import asyncio
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.host.data_directory import locate_repository
from keystead.persistence.engines.copying import copy_to_sqlite
from keystead.persistence.engines.engine import is_postgresql_url
from tests.acceptance.marking.sitecustomize import MASKED_MARKS, get_mark
from tests.acceptance.service import Service, running_keystead
from tests.simulators.history import Exposure

MARKS = {name: get_mark(name) for name in MASKED_MARKS}
"""The first bytes of secrets, by purpose."""
_MARKING_DIRECTORY = Path(__file__).parent / "marking"


@contextmanager
def running_marked_service(folder: Path) -> Iterator[Service]:
    """Run an installation in a new directory; every secret that its modules generate contains a mark."""
    path = os.pathsep.join(filter(None, (str(_MARKING_DIRECTORY), os.environ.get("PYTHONPATH"))))
    environment = {"PYTHONPATH": path, "KEYSTEAD_MARKED": str(folder / "marked")}
    with running_keystead(folder / "data", environment=environment) as service:
        yield service


def count_marked_secrets(service: Service) -> Counter[str]:
    """Return the number of marked secrets so far, by purpose."""
    return Counter((service.data.parent / "marked").read_text().split())


def list_files(root: Path) -> Iterator[Path]:
    """Return every file below a directory, except sockets."""
    return (path for path in sorted(root.rglob("*")) if path.is_file())


def collect_exposures(service: Service) -> Iterator[Exposure]:
    """Yield the service's files and output, and the content of its database."""
    yield Exposure("the output", "".join(service.lines).encode())
    if is_postgresql_url(repository := locate_repository(service.data)):
        copy = service.data.parent / "copy.sqlite"
        asyncio.run(copy_to_sqlite(repository, copy))
        yield Exposure("the database", copy.read_bytes())
        copy.unlink()
    for path in list_files(service.data):
        yield Exposure(str(path.relative_to(service.data)), path.read_bytes())
