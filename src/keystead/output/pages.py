"""Renders a page of the manual for a terminal."""

import re
import shutil
from typing import ClassVar, Final

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import CodeBlock, Markdown, MarkdownElement
from rich.segment import Segment

from keystead.host import terminal

_MAX_WIDTH: Final = 120
_COMMENT_PATTERN: Final = re.compile(r"<!--.*?-->", re.DOTALL)


class _CopyableCode(CodeBlock):
    """A block of commands, which is neither wrapped nor padded, so that it can be copied."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for line in str(self.text).rstrip().split("\n"):
            yield Segment(f"{line}\n", console.get_style("cyan"))


class _Page(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "fence": _CopyableCode,
        "code_block": _CopyableCode,
    }


def print_page(markdown: str) -> None:
    """Print a page. Each link is followed by its target, which ``keystead help`` also takes."""
    console = Console(width=min(shutil.get_terminal_size().columns, _MAX_WIDTH))
    with console.capture() as rendered:
        console.print(_Page(_COMMENT_PATTERN.sub("", markdown), hyperlinks=False), crop=False)
    terminal.stream_lines((line.rstrip() for line in rendered.get().splitlines()), keep="\x1b")
