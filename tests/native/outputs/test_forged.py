"""What a miner cannot do with a call's outputs, and what a failing disk cannot."""

import errno
import json
import os
import sys
from pathlib import Path

import msgspec
import pytest

from noria.client.files import output
from noria.client.files.declared import DeclaredOutputs
from noria.client.files.delivery import outputs as delivery
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.outside import OutsideNames
from noria.client.files.views import ViewFiles
from noria.functions.capture.origins import CannotTravel
from noria.jail.declared import APPENDIX, LISTING
from noria.jail.protocol.calls import Call, InvalidCall, pack_header
from noria.market.requester.lifecycle.warnings import MachineTrouble
from noria.native.bootstrap import appendix
from noria.native.files.declared import save_outputs
from noria.primitives.errors import InvalidOption
from noria.work.errors import MalformedResult
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from tests.native.outputs.pipeline import state

CALL = Call(1, 64 << 20, 1, b"", ("true",), outputs=("a",))


@pytest.fixture(autouse=True)
def _files(project, monkeypatch):
    monkeypatch.syspath_prepend(project)
    for name in (
        "data/a",
        "data/.env",
        "part/sent",
        "part/secret",
        "secret",
        "out/old",
        "a",
        "../raw/a",
        "../raw/.env",
    ):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(name)


def unit_of(files, outputs=None):
    return ViewFiles(ExecutorFiles(keeps_tmp=True), files, outputs).call(None)[2]


def declare(*names):
    return DeclaredOutputs(names, OutsideNames(Path.cwd(), is_native=True))


def sent(*files):
    return [entry.path for entry in unit_of(files).source.folder.entries]


def deliver(outputs, names, links=None, listing=None):
    """Return files with the content "new", empty folders and links, as a miner could."""
    listing = json.dumps({"programs": [], "links": links or {}}).encode() if listing is None else listing
    contents = {name: b"" if name.endswith("/") else b"new" for name in names}
    contents |= {LISTING: listing} if listing else {}
    entries = [Entry(name, len(data), (blob_id(data),) if data else ()) for name, data in contents.items()]
    source = FolderSource(Folder(entries), {}, in_memory={blob_id(data): data for data in contents.values()})
    return save_outputs(unit_of(["data", "part/sent", "../raw"], outputs).outputs, source, {})


@pytest.mark.parametrize(
    ("outputs", "names", "links", "reason"),
    [
        (["a"], ["a", "b"], {}, "'b' is not among"),
        (["a"], ["a", "empty/"], {}, "'empty/' is not among"),
        (["a"], ["a", ".noria-up-1/a"], {}, "'../a' is not among"),
        (["a"], [".noria-up-1/project/a"], {}, "is not among"),
        (["../b"], [".noria-up-1/b", ".noria-up-2/b"], {}, "'../../b' is not among"),
        (["../b"], [".noria-up-1/b/c"], {}, "is not among"),
        (["../o/"], [".noria-up-1/o/.git/config"], {}, "belongs to a repository"),
        (["../o/"], [], {"../o/l": "data"}, "'..'"),
        (["../o/"], [], {".noria-up-1/o/../b": "data"}, "'..'"),
        (["../o/"], [".noria-up-1/o/l/x"], {".noria-up-1/o/l": "data"}, "clashes"),
        (["../b"], [], {".noria-up-1/b": "../b"}, "only to other links"),
        (["b"], [], {"b": ".noria-up-1/raw"}, "leads out of the current folder"),
        (["b", "../o/"], [".noria-up-1/o/"], {"b": "../o"}, "leads out of the current folder"),
        *(
            (["../o/b"], [], {".noria-up-1/o/b": f".noria-up-1{target}"}, "neither an output nor was sent")
            for target in ("", "/", "/o", "/raw/.env", "/raw/..", "/project", "/project/secret")
        ),
        (["out/"], ["out/a", "outer/a"], {}, "'outer/a' is not among"),
        (["b"], ["b/__init__.py"], {}, "is not among"),
        (["out/"], ["out"], {}, "'out' is not among"),
        (["a", "out/"], ["a"], {}, "'out/' is missing"),
        (["out/"], ["out/x/.GIT/config"], {}, "belongs to a repository"),
        (["out/"], ["out/.noria-1.partial"], {}, "Noria itself"),
        (["out/"], ["out/" + "d/" * 70], {}, "too deep"),
        (["json/"], ["json/__init__.py"], {}, "Python could import"),
        (["wave/"], ["wave/x"], {"wave/__init__.py": "wave/x"}, "Python could import"),
        (["wave", "out/"], ["out/__init__.py"], {"wave": "out"}, "Python could import"),
        (["a"], ["a"], {"b": "a"}, "'b' is not among"),
        (["out/"], ["out/l/x"], {"out/l": "data"}, "clashes"),
        (["out/"], [], {"out/../b": "data"}, "'..'"),
        (["out/"], [], {"out/l/": "data"}, "is not among"),
        (["out/"], [], {"out/l": "data", "out/m": "out/l/.env"}, "neither an output nor was sent"),
        (["b"], [], {"b": "b"}, "only to other links"),
        (["out/"], [], {"out/l": "out/m", "out/m": "out/l"}, "only to other links"),
        (["part/"], [], {"part/l": "part/sent"}, "neither an output nor was sent"),
        (["part/new"], [], {"part/new": "part"}, "neither an output nor was sent"),
        *(
            (["a"], [], {"a": target}, "neither an output nor was sent")
            for target in ("secret", "data/.env", "part", "", ".", "..", "/etc", "data/../secret")
        ),
    ],
)
def test_a_forged_list_changes_nothing(project, outputs, names, links, reason):
    before = state(project.parent)
    with pytest.raises(MalformedResult, match=reason):
        deliver(outputs, names, links)
    assert state(project.parent) == before


@pytest.mark.parametrize("listing", [b"", b"\xff", b"[" * 9000, b'{"programs": [], "links": {"a": 1}}'])
def test_an_invalid_listing_is_refused(listing):
    with pytest.raises(MalformedResult, match="list of its links"):
        deliver(["a"], ["a"], listing=listing)


def test_code_returns_to_a_folder_unless_that_lies_in_a_package():
    for _ in range(2):
        assert list(deliver(["made/"], ["made/__init__.py"])) == ["made/__init__.py"]
    with pytest.raises(MalformedResult, match="Python could import"):
        deliver(["made/part/"], ["made/part/__init__.py"])


def test_a_returned_link_leads_no_later_write_or_hidden_upload():
    deliver(["out/", "b/"], [], {"out": "data", "b/l": "data"})
    with pytest.raises(InvalidOption, match="behind the link"):
        declare("out/a")
    assert sent("whole://out", "whole://b") == ["b/l/a", "out/a"]
    with pytest.raises(CannotTravel, match="hidden"):
        sent("whole://out/.env")
    deliver(["out/"], ["out/a"])
    assert (Path("data/a").read_text(), Path("out/a").read_text()) == ("data/a", "new")


def test_a_link_that_has_returned_outside_leads_no_later_write_or_hidden_upload(project):
    deliver(["../out/"], [], {".noria-up-1/out": ".noria-up-1/raw"})
    Path("mine").symlink_to("../out")
    for name in ("../out/a", project.parent / "out/a", "mine/a"):
        with pytest.raises(InvalidOption, match="behind the link"):
            declare(name)
    assert sent("whole://../out") == [".noria-up-1/out/a"]
    assert sent("whole://mine") == ["mine/a"]
    deliver(["../out/"], [".noria-up-1/out/a"])
    assert (Path("../raw/a").read_text(), Path("../out/a").read_text()) == ("../raw/a", "new")
    Path("../out/own").symlink_to("../raw")
    assert declare("../out/own/b").locate() == {"../out/own/b": project.parent / "raw/b"}


def test_the_users_own_relative_link_outside_is_followed():
    Path("../results").symlink_to("raw")
    deliver(["../results/b"], [".noria-up-1/results/b"])
    assert Path("../raw/b").read_text() == "new"
    assert ".noria-up-1/results/.env" in sent("whole://../results")


def test_a_returned_link_is_known_in_another_project_and_with_another_text(project, monkeypatch):
    deliver(["out/", "../other/out/"], [], {"out": "data", ".noria-up-1/other/out": ".noria-up-1/raw"})
    # A workflow gives a link the text that the miner reports.
    Path("out").unlink()
    Path("out").symlink_to(project / "data")
    assert sent("whole://out") == ["out/a"]
    monkeypatch.chdir("../other")
    with pytest.raises(InvalidOption, match="behind the link"):
        declare("out/a")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("../", "holds the current folder"),
        ("/usr/local/a", "cannot have that name"),
        ("/tmp/out/", "directly in a call's own /tmp"),
        ("../.git/hooks/pre-commit", "repository"),
        ("../clone/", "holds a repository"),
        ("../env/lib/a.pth", "Python environment"),
        ("../code/", "a part of sys.path"),
        ("../tools/", "a part of PATH"),
        ("../me/", "the home folder"),
        ("../me/.bashrc", "settings in the home folder"),
        ("../me/.ssh/keys", "settings in the home folder"),
        ("../back/b", "leads back into the current folder"),
        ("../loop/b", "writable folder"),
    ],
)
def test_an_unsafe_declaration_outside_is_refused(tmp_path, monkeypatch, name, reason):
    for folder in ("clone/.git", "env/conda-meta"):
        (tmp_path / folder).mkdir(parents=True)
    Path("../back").symlink_to(tmp_path / "project/data")
    Path("../loop").symlink_to(tmp_path / "loop")
    monkeypatch.syspath_prepend(tmp_path / "code/python")
    monkeypatch.setenv("PATH", str(tmp_path / "tools/bin"))
    monkeypatch.setenv("HOME", str(tmp_path / "me"))
    with pytest.raises(InvalidOption, match=reason):
        declare(name)


def test_a_whole_folder_keeps_its_repository_and_stays_in_the_project(tmp_path):
    Path("data/.git").mkdir()
    assert sent("whole://data") == ["data/.env", "data/a"]
    Path("out/l").symlink_to(tmp_path)
    with pytest.raises(CannotTravel, match="leaves its folder"):
        sent("whole://out")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        (".", "is the current folder"),
        ("out/../", "is the current folder"),
        ("a\n", "printable"),
        (".git/hooks/pre-commit", "repository"),
        ("clone/", "holds a repository"),
        (".noria-result", "Noria itself"),
        ("env/lib/a.pth", "Python environment"),
        ("lib/", "a part of sys.path"),
        ("tools/", "a part of PATH"),
        ("tools", "a part of PATH"),
        ("code/", "the running script"),
        ("home/.ssh/", "settings in the home folder"),
        ("out", "is a folder here"),
        ("a/b", "writable folder"),
        ("new/b", "needs as a folder"),
    ],
)
def test_an_unsafe_declaration_is_refused(project, monkeypatch, name, reason):
    for folder in ("clone/.git", "env/conda-meta"):
        Path(folder).mkdir(parents=True)
    monkeypatch.syspath_prepend(project / "lib/python")
    monkeypatch.setenv("PATH", str(project / "tools/bin"))
    monkeypatch.setenv("HOME", str(project / "home"))
    monkeypatch.setattr(sys.modules["__main__"], "__file__", "code/main.py", raising=False)
    assert declare("lib/python/b.py", "x/", "x/y").names == ("lib/python/b.py", "x/")
    with pytest.raises(InvalidOption, match=reason):
        declare(name, "new")


@pytest.mark.parametrize("step", ["sync_descriptor", "is_open_for_writing"])
def test_a_full_disk_leaves_the_old_outputs_until_it_has_room(project, monkeypatch, step):
    before = state(project)
    seen = []

    def fill_up(_):
        seen.append({name: each for name, each in state(project).items() if ".noria-" not in name})
        if len(seen) == 2:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(delivery, step, fill_up)
    monkeypatch.setattr(output, "RETRY_SECONDS", 0)
    with pytest.warns(MachineTrouble, match="is full"):
        deliver(["a", "out/"], ["a", "out/new"])
    assert seen == [before] * 4
    assert state(project).keys() == before.keys() - {"out/old"} | {"out/new"}
    assert Path("a").read_text() == "new"


@pytest.mark.parametrize(
    "name", ["", "/a", "../a", "a/..", "a/./b", "a//b", ".noria-up-1/", ".noria-up-1/../a", "a\0"]
)
def test_a_miner_refuses_an_abnormal_path(name):
    with pytest.raises(InvalidCall):
        pack_header(msgspec.structs.replace(CALL, outputs=(name,)))


def test_the_worker_knows_the_name_of_the_appendix():
    assert APPENDIX == appendix.NAME
