"""Creates installations whose history is not bounded, which users still have, but which no option creates."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from tests.acceptance.service import running_keystead
from tests.forking.programs import NO_FORKING, use_forking

_SCRIPT = """
from keystead.core.domain import genesis

genesis.SETTINGS_OF_NEW_INSTALLATIONS = genesis.DEFAULT_DOMAIN_SETTINGS
"""


@contextmanager
def creating_unbounded_domains() -> Iterator[None]:
    """Let the processes that start within the block create domains that prune nothing."""
    with TemporaryDirectory() as folder, patch.dict(os.environ, PYTHONPATH=folder), use_forking(NO_FORKING):
        Path(folder, "sitecustomize.py").write_text(_SCRIPT)
        yield


def create_unbounded_installation(data: Path) -> None:
    """Create a data directory of ``keystead up`` with such a domain."""
    with creating_unbounded_domains(), running_keystead(data):
        pass
