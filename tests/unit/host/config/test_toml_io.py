"""Configuration files: each has a typed struct, and errors name the field."""

import tomllib
from math import inf
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from keystead.errors import OperatorError
from keystead.host.config.toml_io import dump, load


class Example(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A configuration with a field of each kind."""

    name: str
    ports: list[int]
    strict: bool = False
    note: str | None = None
    rates: dict[str, float] = {}


class Region(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A part of a configuration."""

    region: str
    rates: dict[str, float] = {}


class Regions(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A configuration with tables."""

    regions: list[Region]
    offers: dict[str, str] = {}
    port: int = 7600


def write_configuration_file(tmp_path: Path, text: str) -> Path:
    """Return the path of a file with the text."""
    path = tmp_path / "example.toml"
    path.write_text(text)
    return path


@pytest.mark.parametrize(
    "example",
    [
        Example(name="one", ports=[1, 2], strict=True),
        Example(name="one", ports=[], rates={"all": inf, "Keystead.ShredKey": 0.25, "CreateKey": 7.0}),
        Example(name='with "quotes", \\ and \n lines', ports=[], note="é"),
    ],
)
def test_a_configuration_round_trips(tmp_path: Path, example: Example) -> None:
    """The written file reads back as the same configuration."""
    assert load(write_configuration_file(tmp_path, dump(example)), Example) == example


def test_tables_come_last_and_defaults_are_omitted(tmp_path: Path) -> None:
    """People read and edit these files."""
    example = Regions([Region("a", {"all": inf}), Region("b")], {"module-1": "unix:one", "a b": "unix:two"})
    text = dump(example)
    assert load(write_configuration_file(tmp_path, text), Regions) == example
    assert [line for line in text.splitlines() if line.startswith("[")] == ["[[regions]]", "[[regions]]", "[offers]"]
    assert "port" not in text
    assert dump(msgspec.structs.replace(example, port=1)).startswith("port = 1\n")


def test_every_character_can_be_dumped(tmp_path: Path) -> None:
    """TOML takes one fewer than JSON as it is."""
    example = Regions([Region("".join(map(chr, range(256))))], {})
    assert load(write_configuration_file(tmp_path, dump(example)), Regions) == example


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("name = 'one'\nports = []\nport = 1\n", "port"),
        ("name = 'one'\n", "ports"),
        ("name = 1\nports = []\n", "name"),
        ("name = 'one\n", "is not TOML"),
    ],
)
def test_errors_name_the_invalid_setting(tmp_path: Path, text: str, told: str) -> None:
    """An unknown, missing or mistyped field is refused by name."""
    with pytest.raises(OperatorError, match=told):
        load(write_configuration_file(tmp_path, text), Example)


def test_a_missing_file_is_reported(tmp_path: Path) -> None:
    """The error says how to name a file."""
    with pytest.raises(OperatorError, match="--config"):
        load(tmp_path / "none.toml", Example)


def test_a_polled_file_is_parsed_only_when_it_changes(tmp_path, monkeypatch):
    parse, path = Mock(wraps=tomllib.loads), tmp_path / "polled.toml"
    monkeypatch.setattr(tomllib, "loads", parse)
    for port in (1, 1, 2):
        path.write_text(f'name = "{tmp_path}"\nports = [{port}]\nrates.all = 1.0')
        loaded = load(path, Example)
        assert (loaded.ports, loaded.rates) == ([port], {"all": 1.0})
        # What one caller does with its result must not reach the next one.
        loaded.ports.clear()
        loaded.rates.clear()
    assert parse.call_count == 2
