"""Renders the last section of the page on the status check from the findings, for ``tools/render_reference.py``."""

from collections import defaultdict
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.host.layout import LayoutName
from tests.unit.admin.status.examples import render_findings
from tools.markdown import GENERATED_NOTICE, render_table

PAGE: Final = Path(__file__).resolve().parents[1] / "docs" / "reference" / "status-check.md"
_HEADING: Final = "\n## Findings\n"


def render_page() -> str:
    """Return the page with its written sections, and a new table of the findings."""
    examples: dict[tuple[str, Severity], dict[LayoutName, Finding]] = defaultdict(dict)
    for layout in LayoutName:
        for finding in render_findings(layout):
            examples[finding.code, finding.severity].setdefault(layout, finding)
    rows = []
    for (code, severity), by_layout in sorted(examples.items()):
        finding = next(iter(by_layout.values()))
        layouts = "all" if len(by_layout) == len(LayoutName) else ", ".join(by_layout)
        rows.append((f"`{code}`", severity, layouts, finding.what.replace("*", r"\*")))
    rows.sort(key=lambda row: list(Severity).index(row[1]))
    written = PAGE.read_text().partition(_HEADING)[0]
    return f"{written}{_HEADING}{GENERATED_NOTICE}\n" + render_table(("Code", "Severity", "Layouts", "Example"), rows)
