"""Generates the test vectors of the specification; with ``--check``, only compares them with the files.

Every file ``tools/vectors/NAME.py`` has a function ``generate()`` that returns the content of
``spec/vectors/NAME.json``, derived from fixed seeds. Each vector has a descriptive name and one outcome.
"""

import importlib.util
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_ROOT: Final = Path(__file__).parent.parent
GENERATORS: Final = _ROOT / "tools" / "vectors"
VECTORS: Final = _ROOT / "spec" / "vectors"


def generate_files() -> Iterator[tuple[Path, str]]:
    """Yield each file of vectors with its expected text."""
    for path in sorted(GENERATORS.glob("*.py")):
        specification = importlib.util.spec_from_file_location(f"vectors_{path.stem}", path)
        assert specification is not None  # noqa: S101 - the path ends with .py
        assert specification.loader is not None  # noqa: S101 - likewise
        module = importlib.util.module_from_spec(specification)
        specification.loader.exec_module(module)
        yield VECTORS / f"{path.stem}.json", json.dumps(module.generate(), indent=1, ensure_ascii=False) + "\n"


def main() -> int:
    """Write or check every file; return 1 if one was outdated."""
    check = sys.argv[1:] == ["--check"]
    status = 0
    for path, text in generate_files():
        if not check:
            path.write_text(text)
        elif not path.exists() or path.read_text() != text:
            print(f"{path} differs from its generator's output")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
