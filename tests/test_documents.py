"""Links, cited code, test names and protocol citations resolve, and documented parameters match the code."""

import ast
import re
import tomllib
from collections import Counter
from dataclasses import asdict
from functools import cache
from pathlib import Path

import pytest

from noria.execution.spec.parameters import DEVNET, mainnet_parameters
from noria.primitives.types import NOR
from tests.documents import CODE_SPAN, DOCS, DOCUMENTS, LINK, PACKAGE, REPOSITORY, read, section, table_rows

PROTOCOL = DOCS / "protocol/protocol.md"
JOURNEY = DOCS / "internals/journey.md"
SOURCE_FOLDERS = ("src", "crates", "contracts", "tests", "benchmarks", "examples")
SOURCE_SUFFIXES = {".py", ".pyi", ".rs", ".vy", ".toml", ".csv", ".json", ".c"}
# The tutorials ask the reader to create these files.
READERS_FILES = {
    "collatz.py",
    "divide.py",
    "fractal.py",
    "person.py",
    "script.py",
    "totals.py",
    "Policy.vy",
    "Raffle.vy",
    "ship.py",
}

CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
SOURCE_FILE = re.compile(r"`([\w/]+\.(?:pyi?|rs|vy))`")
SAVED_FILE = re.compile(r"this\sas\s`([\w/.]+)`:$", re.MULTILINE)
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
TEST_NAME = re.compile(r"`((?:tests/[\w/]+\.py::)?(?:test_\w+::)?(?:\w*test_\w+|…\w+|(?<=::)Test\w+)…?)`")
DEFINITION = re.compile(r"^(?: *(?:async )?(?:def|class) |(?=Test\w+ = ))(\w+)", re.MULTILINE)

NUMBER = r"\d+(?:\.\d+)*"
# A citation may continue on the next line of a comment.
SPACE = r"(?: *\n *(?:#|//[/!]?)? *| +)"
NUMBERS = rf"{NUMBER}(?:(?:,?{SPACE}(?:and|or|to){SPACE}|,{SPACE}|[–-]){NUMBER})*"
CITATION = re.compile(
    rf"(?<!pickle )\b(protocol|section|invariant)s?(?:\]\([^)]*\)(?= ))?{SPACE}({NUMBERS})", re.IGNORECASE
)
# A subsection alone in parentheses after a word, but not a float with a method call.
BARE_CITATION = re.compile(r"[a-z`] \(([1-9]\.\d)\)(?!\.\w)")

each_document = pytest.mark.parametrize("document", DOCUMENTS, ids=lambda p: str(p.relative_to(REPOSITORY)))


def headings(document: Path) -> list[str]:
    return HEADING.findall(CODE_BLOCK.sub("", read(document)))


def anchors(document: Path) -> set[str]:
    """Return the anchors that GitHub generates for the headings."""
    slugs = Counter(re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in headings(document))
    return {f"{slug}-{n}" if n else slug for slug, count in slugs.items() for n in range(count)}


def broken_links(document: Path) -> list[str]:
    broken = []
    for link in LINK.findall(read(document)):
        if "://" in link:
            continue
        file, _, anchor = link.partition("#")
        target = document.parent / file if file else document
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target)):
            broken.append(link)
    return broken


@each_document
def test_links_resolve(document: Path) -> None:
    assert broken_links(document) == []


def test_missing_files_and_anchors_are_noticed(tmp_path: Path) -> None:
    (tmp_path / "b.md").write_text("## 2.1 The `noria` module (planned)\n```\n# comment\n```\n")
    good = ["b.md", "b.md#21-the-noria-module-planned", "#title", "#title-1", "https://example.org/#x"]
    bad = ["c.md", "c.md#title", "b.md#title", "b.md#comment", "#title-2"]
    page = tmp_path / "a.md"
    page.write_text("# Title\n## Title\n" + " ".join(f"[text]({link})" for link in good + bad))
    assert broken_links(page) == bad


def test_the_readme_is_among_the_documents() -> None:
    assert REPOSITORY / "README.md" in DOCUMENTS


def test_the_index_lists_every_page() -> None:
    indexes = DOCS.rglob("index.md")
    listed = {index.parent / link for index in indexes for link in LINK.findall(read(index))}
    assert set(DOCS.rglob("*.md")) - listed == {DOCS / "index.md"}


def test_the_index_leads_with_the_entrances_and_its_labels_are_the_titles() -> None:
    rows = re.findall(r"(?m)^\| \[(.*?)\]\((.*?)\)", read(DOCS / "index.md"))
    assert [Path(link).parent.name for _, link in rows[:4]] == ["group", "start", "start", "start"]
    assert rows == [(HEADING.findall(read(DOCS / link))[0], link) for _, link in rows]
    assert len({label for label, _ in rows}) == len(rows)


@cache
def source_files() -> frozenset[Path]:
    return frozenset(
        path
        for folder in SOURCE_FOLDERS
        for path in (REPOSITORY / folder).rglob("*")
        if path.suffix in SOURCE_SUFFIXES and "node_modules" not in path.parts
    )


@each_document
def test_cited_source_files_exist(document: Path) -> None:
    text = read(document)
    cited = set(SOURCE_FILE.findall(text)) - READERS_FILES - set(SAVED_FILE.findall(text))
    assert {name for name in cited if not any(str(p).endswith(f"/{name}") for p in source_files())} == set()


def python_names(body: list[ast.stmt]) -> set[str]:
    """Return the functions and classes in a scope, with methods and fields as ``Class.member``."""
    names = set()
    for node in body:
        match node:
            case ast.ClassDef(name=name):
                names |= {name, *(f"{name}.{member}" for member in python_names(node.body))}
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                names.add(name)
            case ast.AnnAssign(target=ast.Name(id=name)):
                names.add(name)
    return names


@cache
def names_in(path: Path) -> set[str]:
    """Return the names that a Python, Rust or Vyper file defines."""
    if path.suffix in {".py", ".pyi"}:
        return python_names(ast.parse(read(path)).body)
    return set(re.findall(r"^(?:def| *(?:pub\S* )?fn) (\w+)", read(path), re.MULTILINE))


def step_exists(file: str, functions: str) -> bool:
    """Check that the file in a row of the journey defines all of the row's functions."""
    name = file.strip("`")
    path = (PACKAGE if name.endswith(".py") else REPOSITORY) / name
    cited = set(CODE_SPAN.findall(functions))
    return bool(cited) and path.is_file() and cited <= names_in(path)


@pytest.mark.long
@pytest.mark.parametrize("heading", ["A unit", "A block", "A native call"])
def test_each_step_of_the_journey_exists(heading: str) -> None:
    steps = [(file, functions) for _, file, functions, _ in table_rows(section(JOURNEY, heading))]
    assert len(steps) > 10
    assert [step for step in steps if not step_exists(*step)] == []


@pytest.mark.parametrize(
    ("file", "right", "wrong"),
    [
        ("execution/chain.py", "ExecutionChain.submit", "DevChain.submit"),
        ("execution/chain.py", "default_limits", "submit"),
        ("crates/evm/src/block.rs", "build", "commit"),
        ("contracts/JobMarket.vy", "assign", "draw"),
    ],
)
def test_a_stale_step_is_noticed(file: str, right: str, wrong: str) -> None:
    assert step_exists(f"`{file}`", f"`{right}`")
    assert not step_exists(f"`{file}`", f"`{right}`, `{wrong}`")
    assert not step_exists(f"`moved/{file}`", f"`{right}`")


@pytest.mark.long
@pytest.mark.parametrize(
    "document", [JOURNEY, DOCS / "internals/architecture.md"], ids=lambda path: path.name
)
def test_cited_classes_and_members_exist(document: Path) -> None:
    cited = set(re.findall(r"`([A-Z][a-z][\w.]*)`", read(document)))
    # Parsing every file would take seconds.
    definition = re.compile(rf"\n(?:class )?(?:{'|'.join(name.partition('.')[0] for name in cited)})\b")
    files = [path for path in PACKAGE.rglob("*.py") if definition.search(read(path))]
    known = {name for path in files for name in names_in(path)}
    known |= names_in(PACKAGE / "_core.pyi")
    known |= {path.stem for path in (REPOSITORY / "contracts").glob("*.vy")}
    assert cited
    assert cited - known == set()


def test_the_picture_of_the_packages_shows_the_layers_and_their_folders() -> None:
    picture = section(DOCS / "internals/architecture.md", "Packages and layers").split("```")[1]
    shown = [
        [" ".join(cell).split() for cell in zip(*(line.split("│")[1:-1] for line in lines), strict=True)]
        for row in re.split(r".*─.*", picture)
        if (lines := row.strip("\n").splitlines())
    ]
    settings = tomllib.loads(read(REPOSITORY / "pyproject.toml"))["tool"]["importlinter"]["contracts"][0]
    assert shown == [
        [
            [name, *sorted({f"{path.parent.name}/" for path in (PACKAGE / name).glob("[a-z]*/*.*")})]
            for name in layer.split(" | ")
        ]
        for layer in settings["layers"]
    ]


@cache
def definitions() -> dict[Path, frozenset[str]]:
    """Return the names of the functions and classes in each test file."""
    return {path: frozenset(DEFINITION.findall(read(path))) for path in (REPOSITORY / "tests").rglob("*.py")}


def is_defined(cited: str) -> bool:
    """Check that a test exists, in the cited file if there is one. ``…`` is a wildcard."""
    *file, name = cited.split("::")
    pattern = re.compile(re.escape(name).replace("…", r"\w*"))
    for path, names in definitions().items():
        if file and path != REPOSITORY / file[0] and path.stem != file[0]:
            continue
        if any(pattern.fullmatch(known) for known in names):
            return True
    return not file and any(path.stem == name for path in definitions())


@each_document
def test_cited_tests_exist(document: Path) -> None:
    # Abbreviated addresses such as `…0001` look like abbreviated tests, but have no underscore.
    cited = [name for name in TEST_NAME.findall(read(document)) if "_" in name]
    assert [name for name in cited if not is_defined(name)] == []


def test_a_missing_test_is_noticed() -> None:
    assert is_defined("tests/test_documents.py::test_a_missing_test_is_noticed")
    assert is_defined("test_a_missing_test…")
    assert is_defined("test_documents")
    assert not is_defined("tests/test_documents.py::test_of_nothing")
    assert not is_defined("tests/network/test_peers.py::test_a_missing_test_is_noticed")


def test_each_invariant_cites_a_test() -> None:
    rows = table_rows(section(DOCS / "protocol/threats.md", "Invariants"))
    assert {f"invariant {row[0]}" for row in rows} == {name for name in citable() if "invariant" in name}
    assert [row for row in rows if not TEST_NAME.search(row[-1])] == []


def test_the_tests_that_the_open_problems_cite_exist() -> None:
    # Unlike `TEST_NAME`, this also finds a citation with a misspelt form.
    spans = CODE_SPAN.findall(section(DOCS / "protocol/threats.md", "Open problems"))
    cited = [span for span in spans if "test_" in span]
    assert len(cited) > 30
    assert [name for name in cited if not (is_defined(name) or (REPOSITORY / name).is_file())] == []


@cache
def citable() -> frozenset[str]:
    """Return the protocol's sections and invariants, in the form that `citations` uses."""
    sections = [f"section {found[0]}" for title in headings(PROTOCOL) if (found := re.match(NUMBER, title))]
    invariants = re.findall(r"^(\d+)\. ", section(PROTOCOL, "11. Invariants"), re.MULTILINE)
    return frozenset([*sections, *(f"invariant {number}" for number in invariants)])


def citations(text: str) -> set[str]:
    """Return each cited number as "section 4.4" or "invariant 5"."""
    found = {f"section {number}" for number in BARE_CITATION.findall(text)}
    for word, numbers in CITATION.findall(text):
        kind = "invariant" if word.lower() == "invariant" else "section"
        found |= {f"{kind} {number}" for number in re.findall(NUMBER, numbers)}
    return found


@pytest.mark.long
def test_protocol_citations_resolve() -> None:
    sources = source_files() - {Path(__file__).resolve()}
    cited = {path: found for path in [*DOCUMENTS, *sources] if (found := citations(read(path)))}
    assert REPOSITORY / "contracts" / "Consensus.vy" in sources
    assert {path.suffix for path in cited} >= {".py", ".rs", ".md"}
    assert {path: wrong for path, found in cited.items() if (wrong := found - citable())} == {}


@pytest.mark.parametrize(
    "form",
    [
        "(protocol {})",
        "Protocol {}.",
        "protocol {}, 7",
        "protocol 3, 4.1, {}: text",
        "protocol 4.2, 4.4 and {}",
        "protocol 4.1 to {}",
        "protocol 4.1–{}",
        "(protocol\n    {})",
        "# protocol 4.1,\n    # {}",
        "//! protocol\n//! {}",
        "[protocol {}](protocol.md)",
        "[protocol](protocol.md) {}",
        "sections 2 and {}",
        "the draw fails ({}).",
    ],
)
def test_a_wrong_section_is_noticed(form: str) -> None:
    assert citations(form.format("4.8")) <= citable()
    assert citations(form.format("5.9")) - citable() == {"section 5.9"}


@pytest.mark.parametrize("form", ["Invariant {}:", "invariants 2 and {}", "(protocol 4.7, invariant {})"])
def test_a_wrong_invariant_is_noticed(form: str) -> None:
    assert citations(form.format(9)) <= citable()
    assert citations(form.format(99)) - citable() == {"invariant 99"}


@pytest.mark.parametrize("text", ["sleep(5.9)", "x in (5.9, 6.2)", "return (5.9).hex()", "pickle protocol 0"])
def test_other_numbers_are_not_citations(text: str) -> None:
    assert citations(text) == set()


def test_documented_parameters_match_the_presets() -> None:
    glossary = table_rows(section(DOCS / "reference/glossary.md", "Protocol constants"))
    keys = {constant: key.strip("`") for constant, key, _ in glossary}
    rows = table_rows(section(PROTOCOL, "9. Parameters"))
    devnet = asdict(DEVNET)
    # The order matters: the genesis root hashes the parameters in the order of the table.
    assert [keys[row[0]] for row in rows] == list(devnet)
    mainnet = asdict(mainnet_parameters())
    for constant, main, development, unit in rows:
        key, scale = keys[constant], NOR if unit == "NOR" else 1
        assert int(development.replace(",", "")) * scale == devnet[key], constant
        assert int(main.replace(",", "")) * scale == mainnet[key], constant
