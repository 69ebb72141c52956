"""`make affected` chooses the tests of a change, and says when it knows none."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.fixtures import REPOSITORY

pytestmark = pytest.mark.slow
FILES = {
    "src/noria/rpc/server.py": "",
    "src/noria/chain/store.py": "",
    "contracts/Court.vy": "",
    "Cargo.toml": "",
    "README.md": "",
    "tests/test_documents.py": "",
    "tests/contracts/test_court.py": "",
    "tests/rpc/test_server.py": "import noria.rpc.server",
    "tests/chain/test_store.py": "import noria.chain.store",
    "tests/chain/blocks/genesis.json": "",
    "tests/node/served.py": "from noria.rpc import server",
    "tests/node/test_served.py": "from tests.node.served import server",
    "tests/node/test_other.py": "",
}
DOCUMENTS = "tests/test_documents.py"


def git(*arguments):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, *arguments], check=True, capture_output=True)


def affected(base="HEAD"):
    command = [sys.executable, REPOSITORY / "scripts/affected.py", base]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.fixture(autouse=True)
def clone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    git("init", "--initial-branch", "main")
    git("add", ".")
    git("commit", "--message", "Begin")


@pytest.mark.long
@pytest.mark.parametrize(
    ("changed", "chosen"),
    [
        ("src/noria/rpc/server.py", ["tests/node/test_served.py", "tests/rpc"]),
        ("src/noria/chain/new file.py", ["tests/chain"]),
        ("tests/node/served.py", ["tests/node/test_served.py"]),
        ("tests/node/test_other.py", ["tests/node/test_other.py"]),
        ("tests/chain/blocks/genesis.json", ["tests/chain"]),
        ("contracts/Court.vy", ["tests/contracts"]),
        ("README.md", []),
    ],
)
def test_a_change_chooses_its_package_and_its_importers(changed, chosen):
    Path(changed).write_text("changed = True")
    done = affected()
    assert (done.stdout.split(), done.stderr) == ([*chosen, DOCUMENTS], "")


def test_a_branchs_commits_count_but_later_commits_of_its_base_do_not():
    git("branch", "work")
    git("rm", "contracts/Court.vy")
    git("commit", "--message", "Elsewhere")
    git("switch", "work")
    assert affected("main").stdout == ""
    git("rm", "src/noria/chain/store.py")
    git("commit", "--message", "Here")
    assert affected("main").stdout.split() == ["tests/chain", DOCUMENTS]


def test_a_file_without_known_tests_is_named():
    Path("Cargo.toml").write_text("changed")
    assert "Cargo.toml: run `make test`" in affected().stderr


def test_an_unknown_base_is_refused():
    done = affected("nowhere")
    assert (done.returncode, done.stdout) == (1, "")
    assert "name a commit in BASE" in done.stderr
