"""Every guide, and the opening of every example, does what it says. `page.py` describes their steps."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.client.runtime import python_runtime
from tests.conftest import REPOSITORY
from tests.guides.page import Commands, File, opening, steps
from tests.guides.reader import Reader, missing_requirement, offline_machine
from tests.lab.machines import Machine
from tests.native.jails import require_jail

CANNOT_RUN = {
    "docs/guide/join.md": "it needs a public network",
    "docs/operate/launch.md": "it needs public host names and certificates",
    "examples/dashboard/README.md": "each host installs Streamlit from an index",
    "examples/torch/README.md": "each miner installs PyTorch from an index",
}
"""Pages that no test can follow, each with the reason."""
RUN_ELSEWHERE = {
    "examples/blender/README.md": "tests/cli/native/test_native_jobs.py",
    "examples/confidential/README.md": "docs/guide/confidential.md",
    "examples/court/README.md": "docs/guide/court.md",
    "examples/hospitals/README.md": "docs/guide/researchers.md",
    "examples/inference/README.md": "docs/guide/inference.md",
    "examples/pipeline/README.md": "tests/guides/test_workflows.py",
    "examples/private-data/README.md": "docs/start/data.md",
    "examples/r-sweep/README.md": "tests/conformance/test_r.py",
    "examples/words/README.md": "tests/examples/test_words.py",
}
"""Pages that are too costly to run twice or need a conda channel, each with the page or test that runs it."""
ONLY_IN_SOAK = {
    *(f"docs/guide/{name}.md" for name in ("accounts", "confidential", "getting-started")),
    *(f"docs/guide/{name}.md" for name in ("guarantee", "hosting", "inference")),
    *(f"docs/guide/{name}.md" for name in ("light-client", "objects", "oracle-mirrors")),
    *(f"docs/guide/{name}.md" for name in ("researchers", "structured-output", "tables")),
    *(f"docs/guide/{name}.md" for name in ("actions", "native", "oracle-sources")),
    *(f"docs/operate/{name}.md" for name in ("clusters", "node")),
    *(f"examples/{name}/README.md" for name in ("alignment", "digits", "models", "raytrace", "search")),
    *(f"examples/{name}/README.md" for name in ("insurer", "oracle", "render")),
}
"""Costly pages about a feature that another test of CI shows on a real network."""
PAGES_WITH_MARK = {
    "early": {"docs/guide/court.md"},
    "science": {"docs/guide/objects.md", "examples/models/README.md"},
    "soak": ONLY_IN_SOAK,
}
PATTERNS = ("README.md", "docs/guide/*.md", "docs/operate/*.md", "docs/start/*.md", "examples/*/README.md")
PAGES = sorted(
    str(path.relative_to(REPOSITORY))
    for pattern in PATTERNS
    for path in REPOSITORY.glob(pattern)
    if "\n\n```sh\n" in path.read_text()
)
NETWORK_LINK = "getting-started.md#start-a-network"
"""A page with this link expects a running network. Such pages share one, and must leave it intact."""
CONTINUES = {
    "docs/guide/oracle-mirrors.md": "docs/start/contracts.md",
    "docs/guide/tables.md": "docs/start/data.md",
}
"""Pages whose reader first follows an entrance."""
FIXTURES = {
    "--science": "science",
    "python-science": "science",
    "smollm2": "real_model",
    "cast ": "cast_path",
}


def marks_of(page: str) -> list[pytest.MarkDecorator]:
    return [getattr(pytest.mark, name) for name, pages in PAGES_WITH_MARK.items() if page in pages]


@pytest.fixture(scope="module")
def machines_are_possible() -> None:
    python_runtime()
    if reason := missing_requirement():
        pytest.skip(reason)


@pytest.fixture(scope="module")
def shared_network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Machine, Reader]]:
    folder = tmp_path_factory.mktemp("shared")
    with offline_machine(folder / "machine") as machine:
        owner = Reader(machine, folder / "owner")
        owner.run("noria network up")
        yield machine, owner


@pytest.mark.long
@pytest.mark.early
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("machines_are_possible")
@pytest.mark.parametrize(
    "page",
    [pytest.param(page, marks=marks_of(page)) for page in PAGES if page not in {*CANNOT_RUN, *RUN_ELSEWHERE}],
)
def test_a_reader_can_follow(page: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    text = (REPOSITORY / page).read_text()
    if page.startswith("examples/"):
        text = opening(text)
    if page in CONTINUES:
        text = (REPOSITORY / CONTINUES[page]).read_text() + text
    typed = "\n".join(line for step in steps(text) if isinstance(step, Commands) for line in step.lines)
    for word, fixture in FIXTURES.items():
        if word in typed:
            request.getfixturevalue(fixture)
    if "--native" in typed:
        require_jail()
    with ExitStack() as stack:
        if NETWORK_LINK in text and "noria network up" not in typed:
            machine, owner = request.getfixturevalue("shared_network")
        else:
            machine, owner = stack.enter_context(offline_machine(tmp_path / "machine")), None
        reader = stack.enter_context(closing(Reader(machine, tmp_path / "reader")))
        if owner:
            reader.find_network_of(owner)
        reader.follow(text)


def test_the_exceptions_are_pages() -> None:
    assert {*CANNOT_RUN, *RUN_ELSEWHERE, *ONLY_IN_SOAK, *CONTINUES} <= set(PAGES)
    assert all((REPOSITORY / other).exists() for other in RUN_ELSEWHERE.values())


def test_an_opening_ends_with_the_first_section_that_has_commands() -> None:
    first = (
        "# T\n## A\nSave it as `a.py`:\n\n```python\n1\n```\n## B\n```sh\na \\\nb\nc\n```\n```text\nd\n```"
    )
    assert steps(opening(f"{first}\n## C\n```sh\ne\n```\n")) == [
        File("a.py", "1\n"),
        Commands(("a b", "c"), "d\n"),
    ]


@pytest.mark.parametrize(
    ("shown", "numbers_vary", "missing"),
    [
        ("job 12 … 0xab\n…\ndone", False, None),
        ("job 1", False, "job 1"),
        ("job 7 ran on 0x12", True, None),
        ("job 7 failed", True, "job 7 failed"),
        ("done\njob", False, "job"),
    ],
)
def test_shown_output_is_compared(shown: str, numbers_vary: bool, missing: str | None) -> None:
    assert Commands((), shown, numbers_vary).missing_from("job 12   ran on 0xab\nmore\ndone\n") == missing


@pytest.mark.long
@pytest.mark.usefixtures("machines_are_possible")
@pytest.mark.parametrize(
    "mistake", ["false | cat\n", "true  # fails\n", "make nothing\n", "echo $A\n```\n```text\n2\n"]
)
def test_a_reader_notices_a_mistake(mistake: str, tmp_path: Path) -> None:
    right = "```sh\nA=1\necho $A; sleep 600  # keeps running\n```\n```text\n1\n```\n"
    with (
        offline_machine(tmp_path / "machine") as machine,
        closing(Reader(machine, tmp_path / "home")) as reader,
    ):
        reader.follow(right)
        with pytest.raises(AssertionError):
            reader.follow(f"```sh\n{mistake}```\n")
