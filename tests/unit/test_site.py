"""The pages that ``make docs`` gives to Sphinx."""

import pytest

from tests.soak.example_repository import write_files
from tools.site.prepare_pages import prepare_pages


@pytest.fixture
def site(tmp_path):
    files = {
        "README.md": "[a](docs/a.md) [deploy](deploy)\n## Documentation\n[formats](spec) [guides](docs/README.md#top)",
        "docs/README.md": "[b](b.md) [a](a.md) [home](../README.md)",
        "docs/a.md": "[`values`](../deploy/values.yaml) `[code](README.md)` [broken](missing.md)",
        "docs/b.md": "",
        "spec/format.md": "",
        "deploy/values.yaml": "",
        "deploy/recovery.key": "",
    }
    write_files(tmp_path / "checkout", files)
    prepare_pages(tmp_path / "checkout", tmp_path / "site")
    return tmp_path / "site"


@pytest.mark.parametrize(("directory", "entries"), [(".", "spec/index.md docs/index.md"), ("docs", "b.md a.md")])
def test_the_navigation_follows_the_links_of_each_index(site, directory, entries):
    navigation = (site / directory / "index.md").read_text().partition(":hidden:")[2]
    assert navigation.split() == [*entries.split(), "```"]


def test_links_lead_to_indexes_while_code_and_broken_links_stay(site):
    assert "[formats](spec/index.md) [guides](docs/index.md#top)" in (site / "index.md").read_text()
    assert "(format.md)" in (site / "spec/index.md").read_text()
    assert "`[code](README.md)` [broken](missing.md)" in (site / "docs/a.md").read_text()


def test_only_linked_files_are_published(site):
    assert sorted(path.name for path in (site / "deploy").iterdir()) == ["index.md", "values.yaml"]


def test_the_navigation_keeps_the_groups_of_the_guides(tmp_path):
    files = {
        "README.md": "",
        "docs/how-to/README.md": "[a](a.md)\n## Use keys\n[c](c.md) [b](b.md) [home](../../README.md)",
        **{f"docs/how-to/{name}.md": "" for name in "abc"},
    }
    write_files(tmp_path / "checkout", files)
    prepare_pages(tmp_path / "checkout", tmp_path / "site")
    for page, entries in (("index.md", "a.md index-use-keys.md"), ("index-use-keys.md", "c.md b.md")):
        navigation = (tmp_path / "site/docs/how-to" / page).read_text().partition(":hidden:")[2]
        assert navigation.split() == [*entries.split(), "```"]


def test_the_navigation_begins_with_the_handbook_and_has_its_pages_once(tmp_path):
    files = {
        "README.md": "# Home\n## The handbook\n[b](docs/b.md)\n## Documentation\n[guides](docs/README.md)",
        "docs/README.md": "[a](a.md) [b](b.md)",
        **{f"docs/{name}.md": "" for name in "ab"},
    }
    write_files(tmp_path / "checkout", files)
    prepare_pages(tmp_path / "checkout", tmp_path / "site")
    for page, entries in (("index.md", "docs/b.md docs/index.md"), ("docs/index.md", "a.md")):
        navigation = (tmp_path / "site" / page).read_text().partition(":hidden:")[2]
        assert navigation.split() == [*entries.split(), "```"]
