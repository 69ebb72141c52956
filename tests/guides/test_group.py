"""The group's seven pages stay short, and do what they say on two workstations and a laptop."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from importlib.metadata import distribution
from pathlib import Path
from zipfile import ZipFile

import pytest
from packaging.requirements import Requirement

from tests.client.runtime import python_runtime
from tests.documents import DOCS, read
from tests.guides.page import BLOCK
from tests.guides.reader import Reader, missing_requirement, offline_machine
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail

FOLDER = DOCS / "group"
MEMBERS_PAGES = ("first-call", "many-calls", "files", "long-runs", "failures", "trust")
WORDS_MAX = 5_500
"""A member reads about this many in twenty minutes."""
AFTER_MEMBERS = "## Add a workstation"
"""The members need only the sections of ``machines.md`` before this one."""
WITHOUT_INTERNET = {
    # The examples reserve two cores, which a small machine would not lend by default.
    "--native-python all": "--cores 2",
    "--native-conda conda-forge": "--native-conda $NORIA_CONDA_CHANNELS",
}
PACKAGES = ("cloudpickle", "openpyxl", "pandas", "scikit-learn", "tzdata")
RSCRIPT = """#!/bin/sh
grep -q commandArgs "$1" || exit 1
echo $(($2 * ($2 + 1) * (2 * $2 + 1) / 6)) > "sum-$2.txt"
"""
"""Stands in for R, and writes what the page's script would."""
LAB_DATA = (
    "mount -t tmpfs none /mnt && mkdir /mnt/genomes && touch /mnt/genomes/human.fa",
    "echo the notes of the lab > notes.txt",
    "(python -m http.server --bind 10.77.0.11 8000 >/dev/null 2>&1 &)",
)
"""These commands give ws1 its shared folder and its server. Each simulated machine has its own mounts."""


def page(name: str) -> str:
    text = read(FOLDER / f"{name}.md")
    for option, stand_in in WITHOUT_INTERNET.items():
        text = text.replace(option, stand_in)
    return text


def pack_wheels(name: str, index: Path) -> None:
    """Make wheels of an installed package and its dependencies, so that miners need no PyPI."""
    package = distribution(name)
    # An earlier tag may be for Python 2.
    tag = package.read_text("WHEEL").rpartition("Tag: ")[2].split()[0]
    path = index / f"{package.name.replace('-', '_')}-{package.version}-{tag}.whl"
    if path.exists():
        return
    with ZipFile(path, "w", strict_timestamps=False) as wheel:
        for file in package.files:
            if not {"..", "__pycache__"} & set(file.parts):
                wheel.write(file.locate(), file)
    for needed in map(Requirement, package.requires or ()):
        if needed.marker is None or needed.marker.evaluate({"extra": ""}):
            pack_wheels(needed.name, index)


@contextmanager
def empty_lab(folder: Path) -> Iterator[Reader]:
    """Yield the reader who sets up the machines. A channel on loopback stands in for conda-forge."""
    require_jail()
    python_runtime()
    if reason := missing_requirement():
        pytest.skip(reason)
    with ExitStack() as stack:
        machine = stack.enter_context(offline_machine(folder / "machine"))
        reader = stack.enter_context(closing(Reader(machine, folder / "reader")))
        for command in LAB_DATA:
            reader.on("ws1").run(command)
        for name in ("ws1", "laptop"):
            user = reader.on(name)
            channel = user.machine.call(lambda name=name: Channel(folder / name, "conda-forge"))
            stack.enter_context(channel).add("r-base", files={"bin/Rscript": RSCRIPT})
            user.run(f"NORIA_CONDA_CHANNELS={channel.option}")
        yield reader


@pytest.mark.early
@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_new_member_gets_a_first_result(tmp_path: Path) -> None:
    with empty_lab(tmp_path) as reader:
        reader.follow(page("machines").partition(AFTER_MEMBERS)[0])
        reader.on("laptop").follow(page("first-call"))


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_a_group_can_follow_all_its_pages(tmp_path: Path) -> None:
    set_up, later = page("machines").split(AFTER_MEMBERS)
    (index := tmp_path / "index").mkdir()
    for name in PACKAGES:
        pack_wheels(name, index)
    with empty_lab(tmp_path) as reader:
        reader.run(f"PIP_FIND_LINKS={index}  # on ws1 and ws2")
        reader.follow(set_up)
        for name in MEMBERS_PAGES:
            reader.on("laptop").follow(page(name))
        reader.follow(later)


def test_the_pages_are_short_and_a_quarter_is_code() -> None:
    pages = sorted(FOLDER.glob("*.md"))
    assert {path.stem for path in pages} == {*MEMBERS_PAGES, "machines"}
    text = "\n".join(map(read, pages))
    code = " ".join(content for _, content in BLOCK.findall(text))
    assert len(text.split()) <= min(WORDS_MAX, 4 * len(code.split()))
