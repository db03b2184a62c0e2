"""The documents hold together: links lead somewhere, and what is printed from the program is what it prints."""

import re
from pathlib import Path

import pytest

from keystead import __version__
from keystead.bootstrap import ServiceName
from keystead.core.format_level import VERSION_BY_LEVEL
from keystead.core.keys.specs import ALGORITHMS
from keystead.core.objects.conditions import CONDITION_KEY_SOURCES, ConditionValueSource
from keystead.core.policy.principals import build_principal
from keystead.core.policy.request import get_principal_conditions
from keystead.core.protocols.proof import CONNECTION_CONDITION_KEYS, CREDENTIAL_CONDITION_KEYS
from tests.hosts.pages import read_commands
from tools.render_reference import CLIENT_MODEL, PAGES, render_client_model

ROOT = Path(__file__).parents[2]
DIRECTORIES = ("benchmarks", "deploy", "docs", "spec", "tests")
DOCUMENTS = sorted(
    path
    for path in (*ROOT.glob("*.md"), *(path for folder in DIRECTORIES for path in (ROOT / folder).rglob("*.md")))
    if "node_modules" not in path.parts
)
RECORDS = sorted((ROOT / "docs" / "adr").glob("[0-9]*.md"))
LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
EXTERNAL_LINK_PREFIXES = ("https://", "mailto:")
UPGRADE_PAGES = {"upgrade.md", "breaking-changes.md"}
MANUAL_PAGES = [
    page
    for page in sorted((ROOT / "docs").rglob("*.md"))
    if page.parent.name != "adr" and page.name not in UPGRADE_PAGES
]
OLD_VERSION = re.compile(r"\b(?:[Vv]ersion|[Rr]elease|Keystead|upgrade from)\s+0\.\d\b")


def strip_fenced_code(text: str) -> str:
    """Return the text without fenced code, where neither brackets are links nor hashes are headings."""
    return re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)


def strip_code(text: str) -> str:
    """Return the text without any code."""
    return re.sub(r"`[^`]*`", "", re.sub(r"^    .*$", "", strip_fenced_code(text), flags=re.MULTILINE))


def is_valid_link(document: Path, target: str) -> bool:
    """Whether a relative link names a file or folder of the repository, and a heading that is there if it names one."""
    name, _, heading = target.partition("#")
    path = document.parent / name if name else document
    if not path.exists() or not heading:
        return path.exists()
    headings = re.findall(r"^#+ (.+)$", strip_fenced_code(path.read_text()), re.MULTILINE)
    return heading in {re.sub(r"[^\w\- ]", "", one.lower()).replace(" ", "-") for one in headings}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_no_link_is_broken(document: Path) -> None:
    """Each link of a document that does not leave the repository leads to something."""
    targets = [
        target
        for target in LINK.findall(strip_code(document.read_text()))
        if not target.startswith(EXTERNAL_LINK_PREFIXES)
    ]
    assert [target for target in targets if not is_valid_link(document, target)] == []


def test_messages_and_deployment_files_name_existing_pages_and_headings() -> None:
    files = [*ROOT.glob("src/**/*.py"), *(path for path in ROOT.glob("deploy/**/*") if path.is_file())]
    text = "\n".join(file.read_text(errors="replace") for file in files)
    targets = set(re.findall(r"docs/[a-z0-9/-]+\.md(?:#[\w-]+)?", text))
    assert targets
    assert [target for target in targets if not is_valid_link(ROOT / "README.md", target)] == []


@pytest.mark.parametrize("target", ["nowhere.md", "README.md#nowhere", "#nowhere"])
def test_a_broken_link_is_found(target: str) -> None:
    """Whether the file is missing, or the heading."""
    assert not is_valid_link(ROOT / "README.md", target)


@pytest.mark.parametrize("folder", ["adr", "explanation", "how-to", "reference"])
def test_an_index_lists_each_page_of_its_directory_once(folder: str) -> None:
    """In the folder's README, by topic."""
    index = ROOT / "docs" / folder / "README.md"
    pages = [page.name for page in index.parent.glob("*.md") if page != index]
    assert sorted(target for target in LINK.findall(index.read_text()) if "/" not in target) == sorted(pages)


def list_handbook_pages() -> list[Path]:
    section = (ROOT / "README.md").read_text().partition("\n## The handbook\n")[2].partition("\n## ")[0]
    return [ROOT / target for target in LINK.findall(section)]


def test_the_handbook_installs_python_with_the_commands_that_the_hosts_tests_run() -> None:
    assert read_commands("production.md", "1. Install")[:-1] == read_commands("install.md", "Python")


def test_the_readme_and_the_handbook_stay_short() -> None:
    pages = list_handbook_pages()
    assert len(set(pages)) == 10
    assert sum(len(page.read_text().split()) for page in pages) <= 12_000
    assert len((ROOT / "README.md").read_text().split()) <= 800


@pytest.mark.parametrize("page", list_handbook_pages(), ids=lambda path: path.stem)
def test_no_command_of_the_handbook_filters_its_output(page: Path) -> None:
    """The reader must see what the page shows. ``...`` stands for the lines that it leaves out."""
    assert re.findall(r"^(?:\$ | {4}).*\| *(?:cut|grep|head|tail)\b.*", page.read_text(), re.MULTILINE) == []


@pytest.mark.parametrize("page", ["README.md", "docs/how-to/README.md"])
def test_the_first_pages_lead_to_the_concepts_the_glossary_and_production(page: str) -> None:
    linked = {Path(target.partition("#")[0]).name for target in LINK.findall((ROOT / page).read_text())}
    assert {"concepts.md", "glossary.md", "production.md"} <= linked


@pytest.mark.parametrize("page", MANUAL_PAGES, ids=lambda path: str(path.relative_to(ROOT)))
def test_only_the_pages_about_upgrades_mention_old_versions(page: Path) -> None:
    """The rest of the manual describes the current version."""
    assert OLD_VERSION.findall(strip_code(page.read_text())) == []


@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.stem)
def test_generated_reference_pages_are_current(page: Path) -> None:
    """Rendering the page again gives the very file."""
    assert page.read_text() == PAGES[page]()
    assert "Annotated[" not in page.read_text()
    assert re.findall(r"^\|.*[^|\n]$", page.read_text(), re.MULTILINE) == [], "a line break ends a table"


def test_the_service_model_of_the_client_library_is_current() -> None:
    assert CLIENT_MODEL.read_text() == render_client_model(), "run python -m tools.render_reference"


def test_every_security_strength_is_documented() -> None:
    """In bits, for every way that the page on strengths lists and for every spec of a key; none is below 112."""
    page = (ROOT / "docs" / "reference" / "security-strengths.md").read_text()
    ways, specs = [
        {row.split("|")[1].strip(" `"): int(row.split("|")[-3]) for row in table.splitlines()}
        for table in re.findall(r"^\|---.*\n((?:\|.*\n)+)", page, re.MULTILINE)
    ]
    assert min(ways.values()) == min(specs.values()) == 112
    assert specs.keys() == ALGORITHMS.keys()


@pytest.mark.parametrize("record", RECORDS, ids=lambda path: path.stem)
def test_decision_records_follow_the_template(record: Path) -> None:
    """A record has its number, and the four parts that the first record describes."""
    text = record.read_text()
    assert text.startswith(f"# {record.name[:4]}: ")
    assert re.findall(r"^## (.+)$", text, re.MULTILINE) == ["Context", "Options", "Decision", "Consequences"]


def test_no_two_decision_records_have_the_same_number() -> None:
    """Comments cite records by number. A deleted record leaves a gap, so that the others keep theirs."""
    numbers = [int(record.name[:4]) for record in RECORDS]
    assert numbers == sorted(set(numbers))


@pytest.mark.parametrize(
    ("letter", "form"), [(letter, rf"^\| {letter}(\d+) \|") for letter in "ATM"] + [("L", r"^### L(\d+)\. ")]
)
def test_the_threat_model_numbers_each_entry_once(letter: str, form: str) -> None:
    """Other pages cite assets, attackers, mitigations and limits by number."""
    numbers = [
        int(number) for number in re.findall(form, (ROOT / "docs" / "threat-model.md").read_text(), re.MULTILINE)
    ]
    assert numbers
    assert numbers == list(range(1, len(numbers) + 1)), letter


@pytest.mark.parametrize(
    ("document", "title"),
    [
        ("ARCHITECTURE.md", "The path of a request"),
        ("ARCHITECTURE.md", "Source tree"),
        ("RECIPES.md", ""),
    ],
)
def test_the_paths_in_the_code_walkthroughs_exist(document, title):
    """Each folder or file that these sections name for a stage, a job or a step is there."""
    text = (ROOT / document).read_text()
    section = text.partition(f"## {title}")[2].partition("\n## ")[0] if title else text
    named = re.findall(r"`([a-z_]+(?:/[a-z_]+)*(?:\.py)?)`", section)
    assert named
    roots = (ROOT / "src" / "keystead", ROOT)
    assert [name for name in named if not any((root / name).exists() for root in roots)] == []


@pytest.mark.parametrize(("column", "directory"), [(1, "src/keystead"), (3, "tests")])
def test_the_files_and_tests_on_the_page_for_auditors_exist(column: int, directory: str) -> None:
    page = (ROOT / "AUDITING.md").read_text()
    cells = [row.split("|")[column] for row in page.splitlines() if row.startswith("| `")]
    named = re.findall(r"`([^`]+)`", " ".join(cells))
    assert named
    assert [name for name in named if not (ROOT / directory / name).exists()] == []


def test_each_claim_for_auditors_names_the_unit_tests_of_its_files():
    page = (ROOT / "AUDITING.md").read_text()
    claims = re.findall(r"^\| (`.+) \| .+ \| (`.+) \|$", page, re.MULTILINE)
    assert claims
    for files, tests in claims:
        named = tuple(re.findall(r"`([^`]+)`", tests))
        for file in map(Path, re.findall(r"`([^`]+)`", files)):
            unit_test = f"unit/{file.parent}/test_{file.name}"
            assert unit_test.startswith(named) or not (ROOT / "tests" / unit_test).exists()


def test_the_stated_size_of_the_trusted_code_is_within_a_tenth_of_the_count() -> None:
    modules = (ROOT / "tests" / "unit" / "bootstrap" / "security_module_imports.txt").read_text().split()
    paths = [ROOT / "src" / module.replace(".", "/") for module in modules if module.startswith("keystead")]
    files = [path / "__init__.py" if path.is_dir() else path.with_suffix(".py") for path in paths]
    line_count = sum(file.read_text().count("\n") for file in files)
    page = (ROOT / "AUDITING.md").read_text()
    (stated,) = re.findall(r"\[([\d,]+) that a security module loads", page)
    assert int(stated.replace(",", "")) == pytest.approx(line_count, rel=0.1)


def test_the_architecture_page_names_the_code_of_each_service():
    """Since operators know some services by other names."""
    section = (ROOT / "ARCHITECTURE.md").read_text().partition("\n## Source tree")[2].partition("\n## ")[0]
    assert sorted(re.findall(r"^\| `serve (\w+)` \|", section, re.MULTILINE)) == sorted(ServiceName)


def test_the_threat_model_names_the_source_of_condition_keys() -> None:
    """Those in proofs, those that a storage service adds, and those that follow from the caller whom a proof names."""
    section = (ROOT / "docs" / "threat-model.md").read_text().partition("## Sources of condition keys")[2]
    cells = re.findall(r"^\| (`[^|]+) \|", section.partition("\n## ")[0], re.MULTILINE)
    of_caller = get_principal_conditions(build_principal("arn:aws:iam::111122223333:user/alice"))
    assert [set(re.findall("`([^`]+)`", cell.lower())) for cell in cells] == [
        CREDENTIAL_CONDITION_KEYS,
        CONNECTION_CONDITION_KEYS,
        {key for key, source in CONDITION_KEY_SOURCES.items() if source is ConditionValueSource.STORAGE_SERVICE},
        of_caller.keys(),
    ]


@pytest.mark.parametrize(
    ("file", "pattern"),
    [
        ("README.md", r"^This is version (\S+)\. "),
        ("CHANGELOG.md", r"^## \[(\d\S+)\]"),
        ("deploy/helm/keystead/Chart.yaml", r"^version: (\S+)"),
    ],
)
def test_every_file_names_the_version_of_the_program(file: str, pattern: str) -> None:
    assert re.findall(pattern, (ROOT / file).read_text(), re.MULTILINE)[0] == __version__


def test_the_changelog_announces_the_breaking_changes_of_each_version() -> None:
    page = (ROOT / "docs/reference/breaking-changes.md").read_text()
    listed = re.findall(r"^## Version (\S+)", page, re.MULTILINE)
    announced = []
    for release in (ROOT / "CHANGELOG.md").read_text().split("\n## [")[1:]:
        major, minor, _ = release.partition("]")[0].split(".")
        section = release.partition("### Breaking changes\n")[2].partition("\n### ")[0]
        if section and "| What to do |" not in section:  # since 0.12, the changelog has the list itself
            assert f"breaking-changes.md#version-{major}{minor})" in section
            announced.append(f"{major}.{minor}")
    assert announced == listed


def test_no_format_level_belongs_to_a_later_version() -> None:
    """Messages name these versions as the ones to install."""
    versions = [tuple(map(int, version.split("."))) for version in (__version__, *VERSION_BY_LEVEL.values())]
    assert max(versions) == versions[0]


def test_the_compose_guide_copies_the_volumes_before_it_deletes_them() -> None:
    """They can have keys that no backup has."""
    sections = (ROOT / "docs/how-to/containers.md").read_text().split("\n## ")
    preparations = [section.partition("down --volumes")[0] for section in sections if "down --volumes" in section]
    assert preparations
    for steps in preparations:
        for source in ("init:/operator", "init:/var/lib/keystead", "database:/var/lib/postgresql/data"):
            assert f"&& docker compose cp {source} $saved/" in steps
        assert "docker compose create" in steps, "the volumes outlive their containers"
        assert steps.endswith("&& docker compose --profile '*' "), "a failed copy must stop the deletion"
