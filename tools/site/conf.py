"""Sphinx's configuration for ``make docs``."""

import runpy
import sys
from pathlib import Path

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx

sys.path.append(str(Path(__file__).parent))

project = "Keystead"
release = runpy.run_path("../../src/keystead/__init__.py")["__version__"]
extensions = ["myst_parser", "search_index"]
myst_heading_anchors = 6
suppress_warnings = ["myst.header"]  # a page may skip a level of headings, as on GitHub
smartquotes = False  # would turn the two hyphens of an option into a dash
highlight_language = "none"

html_theme = "furo"
html_title = f"{project} {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False
html_static_path = ["static", "node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"]
html_css_files = ["site.css"]


def setup(app: Sphinx) -> None:
    """Keep the source of diagrams as text, from which the browser draws them."""
    app.add_lexer("mermaid", TextLexer)
    app.connect("html-page-context", add_diagram_scripts)
    app.connect("doctree-read", mark_advice_tables)


def mark_advice_tables(_app: Sphinx, tree: nodes.document) -> None:
    """Let the style sheet find the tables whose last column must stay visible on a phone."""
    for table in tree.findall(nodes.table):
        if table.next_node(nodes.row).astext().endswith("What to do"):
            table["classes"].append("advice")


def add_diagram_scripts(app: Sphinx, _page: str, _template: str, context: dict[str, str], _tree: object) -> None:
    """Load Mermaid only on pages with diagrams, because it is large."""
    if "highlight-mermaid" in context.get("body", ""):
        app.add_js_file("mermaid.tiny.js")
        app.add_js_file("diagrams.js")
