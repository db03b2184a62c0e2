"""Renders the chart with Helm."""

import subprocess
from itertools import chain
from pathlib import Path
from typing import Any

import yaml

from tests.cluster.control_plane import find_program

CHART = Path(__file__).parents[2] / "deploy" / "helm" / "keystead"


def render_chart(*values: str) -> dict[tuple[str, str], dict[str, Any]]:
    """Return the objects that the chart makes with these values, by kind and name; raises ValueError."""
    chosen = chain.from_iterable(("--set", value) for value in ("image=keystead", *values))
    command = (find_program("helm"), "template", "keystead", CHART, "--kube-version", "1.29", *chosen)
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    if ended.returncode:
        raise ValueError(ended.stderr)
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(ended.stdout) if item}
