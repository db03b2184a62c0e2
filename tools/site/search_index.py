"""A Sphinx extension that gives the search page the text of each section, for ``static/search_ranking.js``."""

import json
from collections import defaultdict

from docutils import nodes
from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx


def setup(app: Sphinx) -> dict[str, bool]:
    """Register the extension."""
    app.connect("html-page-context", add_search_scripts)
    app.connect("build-finished", write_search_pages)
    return {"parallel_read_safe": True}


def add_search_scripts(app: Sphinx, page: str, *_: object) -> None:
    """Load the scripts only on the search page. They are deferred, because they need Sphinx's own."""
    if page == "search":
        app.add_js_file("search_pages.js", loading_method="defer")
        app.add_js_file("search_ranking.js", loading_method="defer")


def write_search_pages(app: Sphinx, error: Exception | None) -> None:
    """Write the sections of each page, and the texts of the links that lead to the page."""
    if error is not None:
        return
    sections = {}
    link_texts = defaultdict(set)
    for name in sorted(app.env.found_docs):
        if "nosearch" in app.env.metadata[name]:
            continue
        tree = app.env.get_doctree(name)
        sections[name] = [_describe_section(section) for section in tree.findall(nodes.section)]
        for link in tree.findall(pending_xref):
            link_texts[link["reftarget"]].add(link.astext())
    pages = [{"name": name, "links": sorted(link_texts[name]), "sections": sections[name]} for name in sections]
    (app.outdir / "_static/search_pages.js").write_text(f"const SEARCH_PAGES = {json.dumps(pages)};\n")


def _describe_section(section: nodes.section) -> dict[str, str]:
    heading, *body = (child.astext() for child in section.children if not isinstance(child, nodes.section))
    return {"anchor": section["ids"][0], "heading": heading, "text": " ".join(body)}
