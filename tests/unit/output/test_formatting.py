"""Times, tables and commands for people."""

import shlex
from pathlib import Path

import pytest

from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.host.terminal import print_csv
from keystead.output import rich_console
from keystead.output.formatting import (
    create_table,
    format_command,
    format_csv_line,
    format_elapsed,
    format_multiline_cell,
    format_time,
    parse_time_or_age,
    style_text,
)
from keystead.output.printing import create_console


@pytest.mark.parametrize("moment", [2**53 - 1, -(10**17), 10**400])
def test_an_out_of_range_timestamp_is_still_printed(moment: int) -> None:
    """A request may name a year that no calendar has; it is printed anyway."""
    assert format_time(0) == "1970-01-01T00:00:00+00:00"
    assert format_time(moment) == "an invalid time"


@pytest.mark.parametrize("file", ["plain.request", "two words.request", "it's; $(this).request", "*"])
def test_a_suggested_command_is_quoted_for_the_shell(file: str) -> None:
    """File names are quoted for the shell."""
    assert shlex.split(format_command("operator", "sign", Path(file))) == ["keystead", "operator", "sign", file]


def test_a_suggested_command_uses_the_same_data_directory() -> None:
    """The default data directory is not mentioned."""
    assert format_command("up", data=DEFAULT_DATA_DIRECTORY) == "keystead up"
    assert format_command("up", data=Path("/srv/my keys")) == "keystead up --data '/srv/my keys'"


def test_piped_output_is_not_truncated(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Other programs receive whole lines, however narrow the terminal is."""
    monkeypatch.setenv("COLUMNS", "40")
    table = create_table("module", "trouble")
    table.add_row("module-1", "x" * 300)
    create_console().print(table)
    assert "x" * 300 in capsys.readouterr().out


def test_markup_and_control_characters_in_untrusted_text_are_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    """Neither markup nor control characters, in lines, tables, cells of several lines and styled text."""
    text = "[red]:smile: [/x] \x1b[2J\r\u202e"
    shown = "[red]:smile: [/x] \\u001b[2J\\u000d\\u202e"
    table = create_table(text)
    table.add_row(text)
    table.add_row(format_multiline_cell([text, text]))
    table.add_row(style_text(text, "bold"))
    create_console().print(text, style="red")
    create_console().print(table)
    assert [line.strip() for line in capsys.readouterr().out.splitlines()] == [shown] * 6


def test_numbers_in_csv_stay_numbers() -> None:
    """A program that reads it gets what it got before, unless a spreadsheet would calculate it."""
    assert format_csv_line(("2026-12-22T02:00:00+00:00", "a-b", -1)) == "2026-12-22T02:00:00+00:00,a-b,-1"
    assert format_csv_line(("-1", "a;=1+1", "\uff1d1", "two\nlines")) == "'-1,a;'=1+1,'\uff1d1,two\\u000alines"


def test_a_narrow_terminal_cuts_nothing_off(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Long text continues on the next line."""
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    table = create_table("module", "trouble")
    table.add_row("module-1", "x" * 300)
    create_console().print(table)
    assert capsys.readouterr().out.count("x") == 300


def print_long_table(capsys: pytest.CaptureFixture[str]) -> str:
    table = create_table("name", "state", "ID")
    for number in range(rich_console.MAX_STYLED_ROWS // 3 + 1):
        table.add_row(format_multiline_cell(["two\n", "\u9375 lines"]), "", "#" * 60)
        table.add_row("[red]\x1b[2J\n", style_text("\u202e", "bold"), str(number))
        table.add_row("short")
    create_console().print(table)
    return capsys.readouterr().out


def test_a_long_table_looks_like_a_short_one_without_the_layout_of_rich(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.delattr("rich.table.Table.__rich_console__")
        fast = print_long_table(capsys)
    monkeypatch.setattr(rich_console.PlainTable, "row_count", 0)
    assert fast == print_long_table(capsys)


def test_a_long_table_fits_a_narrow_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = print_long_table(capsys)
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("TTY_COMPATIBLE", "0")
    narrow = print_long_table(capsys)
    assert max(map(len, narrow.splitlines())) <= 40
    assert sorted("".join(narrow.split())) == sorted("".join(whole.split()))


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(-5, "0 s"), (59, "59 s"), (60, "1 min 0 s"), (3_661, "1 h 1 min"), (90_000, "1 d 1 h")],
)
def test_durations_are_shown_with_two_units(seconds: int, text: str) -> None:
    """Times in the future, from a clock that is behind, count as now."""
    assert format_elapsed(0, seconds * 1000) == text


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_csv_keeps_ordinary_writing_but_no_control_characters(capsys, mark):
    ordinary = ["給与\u3000鍵", "clé\u00a0: paie\u202f!", "کلید\u200cی"]
    print_csv([format_csv_line([*ordinary, "\x1b\u202e\u2028"])], with_byte_order_mark=bool(mark))
    assert capsys.readouterr().out == mark + ",".join(ordinary) + ",\\u001b\\u202e\\u2028\n"


@pytest.mark.parametrize("blank", [" ", "\u3000", "\u200c", " \u00a0 "])
def test_blank_characters_do_not_hide_a_formula(blank):
    assert format_csv_line([f"{blank}=SUM(1)"]) == f"'{blank}=SUM(1)"


@pytest.mark.parametrize(
    ("text", "hours"),
    [("yesterday", 216), ("Today", 240), ("now", 245), ("2 days ago", 197), ("1 week", 77), ("3h", 242)],
)
def test_a_time_can_be_given_in_words(text, hours):
    assert parse_time_or_age(text, 245 * 3_600_000) == hours * 3_600_000
