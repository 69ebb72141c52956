"""What a miner, honest or not, learns from a project's source."""

import errno
import os
import stat
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.files.inputs import hashing
from noria.client.files.inputs.withheld import find_root
from noria.jail.protocol.project import (
    ANSWER_BYTES_MAX,
    CHUNK_BYTES,
    AskChanges,
    ChunkName,
    InvalidProjectMessage,
    ListFolder,
    LookUp,
    ProjectReport,
    ReadFiles,
    decode_project_answer,
    encode_project_message,
)
from noria.native.project import changes
from noria.native.project import source as source_module
from noria.native.project.disk import EAGAIN, ESTALE, WAY, version_of
from noria.native.project.source import ProjectSource

KEY = "-----BEGIN PRIVATE KEY-----\nMIIE"
SECRET = b"not for miners"


class Miner:
    """Asks a source as a jail would, with names relative to the project."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.source = ProjectSource(root)

    def write(self, files: dict[str, str | bytes]) -> None:
        for name, content in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_bytes(os.fsencode(content))

    def path(self, name: str) -> bytes:
        return os.fsencode(f"{self.root}/{name}" if name and name[0] != "/" else name or self.root)

    def ask(self, request, name="ws1"):
        answer = self.source.answer(encode_project_message(request), name)
        assert len(answer) <= ANSWER_BYTES_MAX
        return decode_project_answer(answer)

    def look(self, name: str):
        return self.ask(LookUp([self.path(name)])).facts[0][1]

    def list(self, name: str = ""):
        found = self.ask(ListFolder(self.path(name)))
        return found.error or [os.fsdecode(path.rpartition(b"/")[2]) for path, _ in found.facts]

    def chunk(self, name: str, index: int = 0) -> ChunkName:
        """Name a chunk with the right version, which a dishonest miner might guess."""
        return ChunkName(self.path(name), version_of(Path(os.fsdecode(self.path(name))).stat()), index)

    def read(self, name: str, index: int = 0):
        return self.ask(ReadFiles([self.chunk(name, index)])).chunks[0]

    def changes(self, since: int):
        found = self.ask(AskChanges(since))
        return found.error or {
            os.path.relpath(os.fsdecode(path), self.root): one for path, one in found.facts
        }

    def missed(self, **report):
        return list(self.source.missed(ProjectReport(**report)))


@pytest.fixture
def miner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Miner:
    monkeypatch.setattr(hashing, "TICK_NS", 0)
    (tmp_path / "study").mkdir()
    return Miner(tmp_path / "study")


def test_the_project_is_the_nearest_marked_folder_but_never_a_wide_one(tmp_path, monkeypatch):
    home = tmp_path / "home"
    monkeypatch.setenv("HOME", str(home))
    for name in (".git", "a/.git", "a/b/c", "a/d/.noriaignore", "a/d/e", "plain/f", "Downloads/g"):
        (home / name).mkdir(parents=True)
    expected = {"a/b/c": "a", "a/d/e": "a/d", "plain/f": "plain/f", "Downloads/g": "Downloads/g"}
    assert {name: find_root(home / name) for name in expected} == {k: home / v for k, v in expected.items()}
    assert find_root(home / ".config") is None
    assert {find_root(one) for one in (home, home / "Downloads", tmp_path, Path("/tmp"), Path("/"))} == {None}


def test_ordinary_files_are_served_in_chunks_and_counted(miner, capsys):
    content = os.urandom(CHUNK_BYTES + 5)
    miner.write({"data/a.bin": content, "data/\udcff": "x", "z.zarr/.zarray": "{}"})
    assert miner.look("data/a.bin").size == len(content)
    assert miner.list("data") == ["a.bin", "\udcff"]
    assert miner.read("data/a.bin") + miner.read("data/a.bin", 1) == content
    assert miner.read("data/a.bin", 2**60) == errno.EINVAL
    assert miner.ask(ReadFiles([miner.chunk("z.zarr/.zarray")]), "ws2").chunks == [b"{}"]
    miner.source.tell_of_readings()
    assert capsys.readouterr().err == "noria: ws1 has read 1 file, 1 MB; ws2 has read 1 file, 2 bytes\n"


@pytest.mark.parametrize(
    ("name", "is_listed"),
    [
        *((name, True) for name in (".env", "a/.netrc", "credentials.json", "prod.env", "a/id_rsa", "x.log")),
        *((name, True) for name in ("a/own.txt", ".noriaignore")),
        *((name, False) for name in (".ssh/config", "private/a.csv", ".git/config", "venv/lib/a", "node/a")),
        *((name, False) for name in ("__pycache__/a.pyc", ".noria-run/a")),
    ],
)
def test_no_request_reaches_a_forbidden_file(miner, name, is_listed):
    miner.write({name: SECRET, "venv/pyvenv.cfg": "", "node/miner.key.json": "", "node/node.toml": ""})
    miner.write({".noriaignore": "private/\n*.log\n!*/\n!.*\n/private/\n", "a/.noriaignore": "/own.txt"})
    fact = miner.look(name)
    assert (fact.is_withheld, fact.size, fact.version) == (True, 0, b"") if is_listed else fact is None
    assert miner.read(name) in (errno.EACCES, ESTALE)
    assert is_listed or type(miner.list(name.rpartition("/")[0])) is int
    assert miner.source.disk.standing(f"{miner.root}/{name}") != "served"


def test_no_request_follows_a_link_or_leaves_the_project(miner):
    miner.write({"../other/a": SECRET, ".hidden/a": SECRET, "b/c": ""})
    for name, target in {"out": "../other", "in": ".hidden", "file": "../other/a"}.items():
        (miner.root / name).symlink_to(target)
    os.mkfifo(miner.root / "pipe")
    assert miner.look("file").target == b"../other/a"
    for name in (
        "out/a",
        "in/a",
        "../other/a",
        "b/../../other/a",
        "./b/c",
        "b//c",
        f"{miner.root.parent}/other/a",
    ):
        assert miner.look(name) is None
        assert type(miner.read(name)) is int
        assert type(miner.list(name.rpartition("/")[0])) is int
    assert miner.read("file") == miner.read("pipe") == errno.EACCES
    assert miner.look(str(miner.root.parent)) == WAY
    assert miner.list(str(miner.root.parent)) == errno.EACCES


def test_a_secret_is_found_whichever_chunk_is_asked_for(miner, monkeypatch):
    monkeypatch.setenv("API_TOKEN", "kq7Zp19xTr44LmWv02ab")
    miner.write({"big": KEY + "x" * CHUNK_BYTES, "settings.yaml": "token: kq7Zp19xTr44LmWv02ab"})
    assert miner.read("big", 1) == miner.read("big") == miner.read("settings.yaml") == errno.EACCES


@pytest.mark.parametrize(("before", "refused"), [(2 * CHUNK_BYTES - 5, [1, 2]), (5 * CHUNK_BYTES // 2, [2])])
def test_no_part_of_a_secret_late_in_a_file_is_served(miner, monkeypatch, before, refused):
    monkeypatch.setenv("API_TOKEN", "kq7Zp19xTr44LmWv02ab")
    miner.write({"bundle.js": " " * before + "kq7Zp19xTr44LmWv02ab"})
    assert [index for index in range(3) if miner.read("bundle.js", index) == errno.EACCES] == refused


def test_only_a_whole_name_lifts_a_rule_and_the_warning_gives_it(miner):
    miner.write({"a/.env": "x", "key.txt": KEY, ".noriaignore": "!*.txt\n"})
    before = miner.source.refresh()
    assert miner.look("")
    assert miner.read("a/.env") == miner.read("key.txt") == errno.EACCES
    said = miner.missed(refused=[miner.path("a/.env"), miner.path("key.txt"), miner.path("invented")])
    miner.write({".noriaignore": "\n".join(one.split("the line '")[1].split("'")[0] for one in said)})
    assert len(said) == 2
    assert (miner.read("a/.env"), miner.read("key.txt")) == (b"x", KEY.encode())
    miner.source.refresh()
    assert miner.changes(before) == ESTALE


def test_a_refusal_gives_its_real_reason(miner):
    reasons = {
        ".env": "it is hidden:",
        "id_rsa": "it has a name that is usual for secrets:",
        "notes": "it seems to hold a private key:",
        "a/b/c": f"'{miner.root}/a/b' is listed in {miner.root}/a/.noriaignore:",
        "pipe": "it is no ordinary file",
    }
    miner.write({".env": "", "id_rsa": "", "notes": KEY, "a/b/c": "", "a/.noriaignore": "b"})
    os.mkfifo(miner.root / "pipe")
    for name, reason in reasons.items():
        [said] = miner.missed(refused=[miner.path(name)])
        assert f"because {reason}" in said
        assert name != "a/b/c" or said.endswith(f"'!/b' to '{miner.root}/a/.noriaignore'")


def test_a_list_above_the_project_withholds_but_lifts_nothing(miner):
    miner.write({"../.noriaignore": "*.csv\n!.env\n", "a.csv": "", ".env": "", "b.txt": ""})
    assert [miner.look(name).is_withheld for name in ("a.csv", ".env", "b.txt")] == [True, True, False]


@pytest.mark.parametrize("alias", ["PRIVATE.CSV", "PRIVAT~1.CSV", "pri\u200cvate.csv"])
def test_another_spelling_does_not_pass_the_patterns(miner, monkeypatch, alias):
    miner.write(
        dict.fromkeys(["private.csv", alias, alias.lower()], SECRET) | {".noriaignore": "private.csv"}
    )
    # A disk that ignores case finds both names, but lists only one.
    monkeypatch.setattr(os, "listdir", lambda _folder: ["private.csv"])
    assert miner.read(alias) == errno.EACCES


@pytest.mark.parametrize("has_repository", [False, True])
def test_ignored_data_leaves_only_when_it_is_opened(miner, has_repository):
    miner.write({"a": "1", "b": "2", "raw.dat": "3", ".gitignore": "*.dat"})
    if has_repository:
        subprocess.run(["git", "init", "-q", miner.root], check=True)
    miner.list()
    assert miner.ask(ReadFiles(list(map(miner.chunk, ["a", "raw.dat", "b"])))).chunks == [b"1", EAGAIN, b"2"]
    assert miner.read("raw.dat") == b"3"


def test_a_failure_of_the_disk_is_no_absence(miner, monkeypatch):
    def fail(*_, **__):
        raise OSError(errno.EIO, "")

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", fail)
        fact = miner.look("a")
    assert fact.is_withheld


def test_a_changed_file_gives_no_mixture(miner):
    miner.write({"a": "old"})
    old = miner.chunk("a")
    miner.write({"a": "newer"})
    assert miner.ask(ReadFiles([old])).chunks == [ESTALE]


def test_a_file_is_read_only_once_a_further_write_would_change_its_version(miner, monkeypatch):
    monkeypatch.setattr(hashing, "TICK_NS", 200_000_000)
    miner.write({"a": "1"})
    assert miner.read("a") == b"1"
    assert not hashing.seconds_to_settle(hashing.Version.of((miner.root / "a").stat()))


def test_long_answers_end_early_and_go_on(miner, monkeypatch):
    monkeypatch.setattr(source_module, "PAGE_FACTS", 2)
    miner.write({"a": bytes(CHUNK_BYTES), "b": "", "c": ""})
    assert 4 <= len(miner.ask(ReadFiles([miner.chunk("a")] * 256)).chunks) < 8
    start = miner.source.refresh()
    assert miner.ask(ListFolder(miner.path(""))).has_more
    rest = miner.ask(ListFolder(miner.path(""), b"b"))
    assert ([path for path, _ in rest.facts], rest.has_more, rest.position) == (
        [miner.path("c")],
        False,
        start,
    )
    miner.write(dict.fromkeys("abc", "new"))
    miner.source.refresh()
    first = miner.ask(AskChanges(start))
    assert first.has_more
    assert not miner.ask(AskChanges(first.position)).has_more


def test_the_log_has_each_change_to_what_was_served(miner):
    miner.write({"edited": "", "removed": "", "same": "", "unseen": "", "listed/old": ""})
    for name in ("edited", "removed", "same", "made"):
        miner.look(name)
    miner.list("listed")
    start = miner.source.refresh()
    miner.write({"edited": "1", "made": "", "unseen": "1", "listed/new": "", "listed/looked": ""})
    (miner.root / "removed").unlink()
    # Another jail learns of these first.
    miner.look("listed")
    miner.look("listed/looked")
    end = miner.source.refresh()
    found = miner.changes(start)
    assert found.keys() - {"listed"} == {"edited", "removed", "made", "listed/new", "listed/looked"}
    assert (found["removed"], found["edited"].size) == (None, 1)
    assert miner.source.refresh() == end


def test_a_refresh_becomes_cheap_again_after_a_large_tree(miner, monkeypatch):
    miner.write({f"many/{number}": "" for number in range(changes.CHEAP_PATHS + 1)})
    miner.list("many")
    start = miner.source.refresh()
    for _ in range(changes.FIRST_PATIENCE):
        end = miner.source.refresh()
    assert (end > start, miner.changes(start), miner.changes(end)) == (True, ESTALE, {})
    monkeypatch.setattr(changes, "version_of", None)
    assert miner.source.refresh() == end


@pytest.mark.parametrize(("step", "restarts"), [(300, 20), (0, 5)], ids=["new paths", "the same paths"])
def test_restarts_become_rarer_only_while_calls_need_the_same_paths(miner, step, restarts):
    positions = set()
    for call in range(100):
        for part in range(call * step, call * step + 300, 100):
            miner.ask(LookUp([b"/%d" % number for number in range(part, part + 100)]))
        positions.add(miner.source.refresh())
    assert len(positions) - 1 == restarts


def test_a_miner_cannot_fill_the_memory(miner, monkeypatch):
    monkeypatch.setattr(changes, "MEMORY_BYTES_MAX", 100_000)
    start = miner.source.refresh()
    for batch in range(20):
        miner.ask(LookUp([b"/%d/%d" % (batch, number) for number in range(100)]))
    assert len(miner.source._changes._served) <= 400
    assert miner.changes(start) == ESTALE


def test_the_user_alone_hears_of_what_exists_outside(miner):
    miner.write({"../store/a": "", "../.git/HEAD": "", "b": ""})
    (miner.root / "out").symlink_to("../store")
    (miner.root / "in").symlink_to("b")
    names = [f"{miner.root.parent}/{name}" for name in ("store", "missing", ".git")]
    assert list(map(miner.look, names)) == [None] * 3
    looked = [(miner.path(name), None) for name in (*names, "out", "in", str(miner.root.parent))]
    assert miner.missed(looked=[(miner.path(names[0]), b"sent")]) == []
    outside, link = miner.missed(looked=looked)
    assert repr(names[0]) in outside
    assert "the link" in link
    assert miner.missed(looked=looked) == [outside, link]
    assert len(miner.missed(listed=[os.fsencode(miner.root.parent), miner.path("")])) == 1


def test_a_named_outside_folder_is_a_root_under_the_same_rules(miner, monkeypatch):
    miner.write({"../store/a": "1", "../store/.env": "", "../.aws/a": "", "../venv/pyvenv.cfg": ""})
    store = str(miner.root.parent / "store")
    assert miner.look(store) is None
    start = miner.source.refresh()
    miner.source.add_root(Path(store))
    assert stat.S_ISDIR(miner.changes(start)["../store"].mode)
    assert (miner.read(f"{store}/a"), miner.read(f"{store}/.env")) == (b"1", errno.EACCES)
    monkeypatch.setenv("HOME", str(miner.root.parent))
    for name in ("..", "../.aws", "../venv", "/usr/share", "/tmp"):
        with pytest.raises(ValueError, match="calls cannot see"):
            miner.source.add_root(miner.root / name)


def test_hostile_requests_get_an_answer_or_a_named_error(miner):
    miner.write({"a/b": "x", ".env": SECRET, "../c": SECRET})
    (miner.root / "up").symlink_to("..")
    steps = st.sampled_from(
        [b"a", b"b", b"c", b"up", b".env", b".ENV", b"..", b".", b"", b"\0", b"\xff", b"n" * 300]
    )
    paths = st.tuples(st.sampled_from([miner.path(""), b"/", b"x"]), st.lists(steps, max_size=5))
    paths = paths.map(lambda drawn: b"/".join([drawn[0], *drawn[1]]))
    versions = st.sampled_from([miner.chunk(name).version for name in ("a/b", ".env", "../c")])
    numbers = st.sampled_from([0, 1, 2**62])
    requests = st.one_of(
        st.builds(LookUp, st.lists(paths)),
        st.builds(ListFolder, paths, steps),
        st.builds(ReadFiles, st.lists(st.builds(ChunkName, paths, versions, numbers))),
        st.builds(AskChanges, numbers),
    )

    @given(requests.map(encode_project_message) | st.binary(), st.lists(paths))
    def check(request, reported):
        try:
            answer = miner.source.answer(request, "ws1")
        except InvalidProjectMessage:
            return
        decode_project_answer(answer)
        assert SECRET not in answer
        miner.source.refresh()
        miner.missed(looked=[(one, None) for one in reported], listed=reported, refused=reported)

    check()
