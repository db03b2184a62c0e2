"""Copies the Markdown pages for Sphinx, and adds what GitHub needs no help with: navigation and directory pages."""

import os
import re
import shutil
import sys
from pathlib import Path
from typing import Final

INDEX: Final = "README.md"
SITE_INDEX: Final = "index.md"
INDEX_ONLY_DIRECTORIES: Final = ("adr", "spec")
"""The sidebar has only their indexes. It is rendered for every page, so their many entries would slow the build."""
GROUPED_DIRECTORIES: Final = ("how-to",)
"""The sidebar groups their pages under the headings of their indexes."""
HANDBOOK_HEADING: Final = "\n## The handbook\n"
"""The sidebar begins with the pages under this heading of the README, whichever directory they are in."""
_CODE_OR_LINK_PATTERN: Final = re.compile(r"(`+).+?\1|\]\((?P<path>[^)#:\s]+)(?=[#)])", re.DOTALL)


def prepare_pages(root: Path, output: Path) -> None:
    """Write every page and file that links lead to from the README. Sphinx reports the links that are broken."""
    pages, files = _follow_links(root)
    indexes = [page for page in pages if page.name == INDEX and page.parent.name not in INDEX_ONLY_DIRECTORIES]
    children = {index: _list_children(index, pages) for index in indexes}
    for index in indexes:
        groups = _split_into_groups(index, pages[index]) if index.parent.name in GROUPED_DIRECTORIES else {}
        for group, text in groups.items():
            pages[group] = text
            children[group] = [link for link in _list_links(group, text) if link in children[index]]
            children[index] = [*(child for child in children[index] if child not in children[group]), group]
    handbook = _list_links(root / INDEX, pages[root / INDEX].partition(HANDBOOK_HEADING)[2].partition("\n## ")[0])
    children = {index: [page for page in below if page not in handbook] for index, below in children.items()}
    children[root / INDEX] = handbook + children[root / INDEX]
    in_navigation = {root / INDEX}.union(*children.values())
    for path in (*pages, *files):
        copy = output / _rename_index(path.relative_to(root))
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path in files:
            shutil.copyfile(path, copy)
            continue
        header = "" if path in in_navigation else "---\norphan: true\n---\n"
        copy.write_text(header + _rewrite_links(path, pages[path]) + _render_navigation(path, children.get(path, [])))


def _follow_links(root: Path) -> tuple[dict[Path, str], set[Path]]:
    """Return the text of each page, and the other files. Nothing else is published, as a checkout may hold keys."""
    pages: dict[Path, str] = {}
    files = set()
    waiting = [root / INDEX, *root.glob("docs/**/*.md")]
    while waiting:
        path = waiting.pop()
        if path in pages or not path.is_relative_to(root):
            continue
        if path.suffix == ".md" and path.is_file():
            pages[path] = path.read_text()
        elif path.name == INDEX and path.parent.is_dir():
            pages[path] = _render_directory(path.parent, root)
        elif path.is_file():
            files.add(path)
        waiting += _list_links(path, pages.get(path, ""))
    return pages, files


def _render_directory(directory: Path, root: Path) -> str:
    lines = [f"# {directory.relative_to(root)}/", "", "This directory of the source contains:", ""]
    for path in sorted(directory.glob("[!._]*")):
        if path.suffix == ".md":
            lines.append(f"- []({path.name})")  # Sphinx fills an empty link with the title of its page
        else:
            lines.append(f"- `{path.name}`")
    return "\n".join(lines) + "\n"


def _split_into_groups(index: Path, text: str) -> dict[Path, str]:
    """Return a page for each section of an index, because only a page can have entries below it in the sidebar."""
    groups = {}
    for section in text.split("\n## ")[1:]:
        name = re.sub(r"\W+", "-", section.partition("\n")[0].lower())
        groups[index.with_name(f"index-{name}.md")] = f"---\nnosearch: true\n---\n# {section}"
    return groups


def _list_links(page: Path, text: str) -> list[Path]:
    return [_resolve_link(page, match["path"]) for match in _CODE_OR_LINK_PATTERN.finditer(text) if match["path"]]


def _resolve_link(page: Path, link: str) -> Path:
    path = (page.parent / link).resolve()
    return path / INDEX if path.is_dir() else path


def _list_children(index: Path, pages: dict[Path, str]) -> list[Path]:
    """Return the pages directly below an index, in the order of its links, or of those under "Documentation"."""
    links = _list_links(index, pages[index].rpartition("\n## Documentation\n")[2])
    return [link for link in dict.fromkeys(links) if link in pages and _find_index(link, pages) == index]


def _find_index(page: Path, pages: dict[Path, str]) -> Path | None:
    indexes = (directory / INDEX for directory in page.parents)
    return next((index for index in indexes if index in pages and index != page), None)


def _render_navigation(index: Path, children: list[Path]) -> str:
    if not children:
        return ""
    return "\n".join(["", "```{toctree}", ":hidden:", "", *(_format_link(index, child) for child in children), "```\n"])


def _rewrite_links(page: Path, text: str) -> str:
    def rewrite(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        return "](" + _format_link(page, _resolve_link(page, match["path"]))

    return _CODE_OR_LINK_PATTERN.sub(rewrite, text)


def _format_link(page: Path, target: Path) -> str:
    return os.path.relpath(_rename_index(target), page.parent)


def _rename_index(path: Path) -> Path:
    return path.with_name(SITE_INDEX) if path.name == INDEX else path


if __name__ == "__main__":
    prepare_pages(Path.cwd(), Path(sys.argv[1]))
