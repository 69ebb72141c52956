"""Which of a project's files leave the machine."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs.ignored import IgnoredPaths, tracked_files
from noria.functions.capture.origins import CannotTravel
from tests.client.files.repositories import TOKEN, git, repository, write


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    (tmp_path / "root").mkdir()
    monkeypatch.chdir(tmp_path / "root")
    return tmp_path / "root"


def sent(*files, arguments=()):
    return {entry.path for entry in ExecutorFiles(files).call(None, arguments)[2].source.folder.entries}


def empty(*names):
    return dict.fromkeys(names, "")


def test_the_root_keeps_what_git_ignores_at_home_and_says_so(root, capsys):
    files = empty("a.py", "a.csv", "kept.csv", "raw/a", "raw/kept", "logs/a.csv", "new/")
    repository(root, files | {".gitignore": "*.csv\nraw/"}, ["kept.csv", "raw/kept"])
    assert sent(".") == {"a.py", "kept.csv", "raw/kept", "logs/", "new/"}
    assert "names them: 'a.csv', 'logs/a.csv', 'raw/a'\n" in capsys.readouterr().err


def test_the_entries_of_noriaignore_stay_in_every_folder_and_are_named(root, capsys):
    files = empty(
        "a.py", "private/p", "data/a", "data/z.secret", "data/own", "data/kept.secret", "../store/b"
    )
    lists = {".noriaignore": "private/\n*.secret\n/linked/b", "data/.noriaignore": "/own\n!kept.secret"}
    write(root, files | lists | {"data/alias": Path("../private/p"), "../store/c": ""})
    data = {"data/a", "data/kept.secret"}
    assert sent(".") == {"a.py", *data}
    assert (
        "of .noriaignore stay here: 'data/alias', 'data/own', 'data/z.secret' and 1"
        in capsys.readouterr().err
    )
    assert sent("data") == sent(arguments=[Path("data")]) == data
    write(root, {"linked": Path("../store")})
    assert sent("linked") == {"linked/c"}


@pytest.mark.parametrize("name", ["private", "private/p", "alias", "linked/b", "../other/raw"])
def test_to_name_an_entry_of_noriaignore_is_refused(root, name):
    write(root, empty("private/p", "../store/b", "../other/raw/a") | {"../other/.noriaignore": "raw"})
    write(root, {".noriaignore": "private/\nlinked", "alias": Path("private/p"), "linked": Path("../store")})
    for files, arguments in ([name], []), ([], [Path(name)]):
        with pytest.raises(CannotTravel, match=r"(?s)listed in .*/.noriaignore.*take it off"):
            sent(*files, arguments=arguments)


def test_a_list_holds_in_its_listed_folder_but_not_for_a_whole_project_below(root, monkeypatch):
    write(root, {".noriaignore": "private\n*.csv"} | empty("private/a", "private/b.csv"))
    monkeypatch.chdir("private")
    with pytest.raises(CannotTravel, match="listed in"):
        sent(".")
    write(".", {".noriaignore": ""})
    assert sent(".") == {"a"}


def test_a_named_path_travels_with_its_ignored_files(root, capsys):
    repository(root, empty("a.py", "raw/a.csv", "logs/a.csv") | {".gitignore": "*.csv\nraw/"})
    assert sent("raw") == sent(arguments=[Path("raw")]) == {"raw/a.csv"}
    everything = {"a.py", "raw/a.csv", "logs/a.csv"}
    assert sent(".", "raw", "logs/a.csv") == everything
    assert "ignored" not in capsys.readouterr().err
    assert sent(".", "raw", arguments=[Path("logs/a.csv")]) == everything


def test_a_changed_list_counts_for_the_next_call(root):
    repository(root, empty("a", "b"))
    files = ExecutorFiles(["."])
    write(root, {".gitignore": "a"})
    assert [entry.path for entry in files.call(None)[2].source.folder.entries] == ["b"]


def test_environments_and_nodes_stay_by_their_contents(root, tmp_path):
    python = {"work/one/pyvenv.cfg": "", "work/one/bin/python": Path("/bin/sh")}
    write(tmp_path, {"far/conda-meta/history": ""})
    node = empty("work/miner/miner.key.json", "work/miner/node.toml")
    write(root, python | node | {"work/linked": tmp_path / "far", "work/venv/notes": ""})
    assert sent(".") == sent("work") == sent(arguments=[Path("work")]) == {"work/venv/notes"}


def test_a_link_does_not_bring_an_ignored_file(root):
    links = {"latest": Path("runs/3"), "one": Path("runs/3/a"), "same": Path("a")}
    repository(root, links | empty("a", "runs/3/a") | {".gitignore": "runs"}, links)
    assert sent(".") == {"a", "same"}


def test_a_link_that_leaves_must_be_named(root, tmp_path):
    write(tmp_path, empty("store/a", "store/b", "root/c") | {"root/data": tmp_path / "store"})
    with pytest.raises(CannotTravel, match="leaves its folder"):
        sent(".")
    assert sent(".", "data") == {"c", "data/a", "data/b"}
    assert sent(".", "data/a") == {"c", "data/a"}


def test_submodules_and_nested_repositories_have_their_own_lists(root):
    for name in "module", "nested", "private":
        repository(root / name, empty("a.csv", "a.log", "b.log") | {".gitignore": "*.log"}, ["b.log"])
    git(root / "module", "commit", "-m", "Begin")
    repository(root, {".gitignore": "*.csv\nprivate"}, ["module"])
    assert sent(".") == {"module/a.csv", "module/b.log", "nested/a.csv", "nested/b.log"}


def test_a_worktree_obeys_the_private_and_the_personal_list(root, tmp_path):
    repository(tmp_path / "main", {})
    write(tmp_path, {"main/.git/info/exclude": "a", "config/git/ignore": "b"})
    git(tmp_path / "main", "commit", "--allow-empty", "-m", "Begin")
    git(tmp_path / "main", "worktree", "add", root)
    write(root, empty("a", "b", "c"))
    assert sent(".") == {"c"}


def test_a_subfolder_obeys_a_list_of_allowed_files(root, tmp_path):
    repository(tmp_path, empty("root/lib/a.sh", "root/lib/a.csv") | {".gitignore": "*\n!*/\n!*.sh"})
    assert sent(".") == {"lib/a.sh"}


@pytest.mark.parametrize("whole", ["root/", "*", "/root"])
def test_a_project_in_an_ignored_folder_obeys_the_other_patterns(root, tmp_path, whole):
    lists = {".gitignore": f"{whole}\n*.tmp", "root/.gitignore": "own", "config/git/ignore": "personal"}
    write(root, empty("a.py", "a.tmp", "kept.tmp", "own", "personal"))
    repository(tmp_path, lists, ["root/kept.tmp"])
    assert sent(".") == {"a.py", "kept.tmp"}


@pytest.mark.parametrize("has_repository", [True, False])
def test_odd_names_are_only_names(root, has_repository):
    odd = [":!a", ":(glob)b", "*", "-n", "é ", '"q"']
    write(root, empty(*odd, *(f"{name}.csv" for name in odd), "a\nb.csv") | {".gitignore": "*.csv"})
    (root / os.fsdecode(b"\xff.csv")).touch()
    if has_repository:
        git(root, "init")
    assert sent(".") == set(odd)


def test_an_ignored_folder_is_not_listed(root, monkeypatch):
    repository(root, empty("a", "huge/a/b") | {".gitignore": "huge"})
    listed = []
    listdir = os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: listed.append(path) or listdir(path))
    assert sent(".") == {"a"}
    assert set(listed) == {str(root)}


def test_without_git_only_a_repository_is_refused(root, monkeypatch):
    repository(root, empty("a", "b", "data/c") | {".gitignore": "a"})
    monkeypatch.setenv("PATH", "")
    with pytest.raises(CannotTravel, match="install git"):
        sent(".")
    assert sent("data") == {"data/c"}
    shutil.rmtree(".git")
    assert sent(".") == {"b", "data/c"}


@pytest.mark.parametrize(
    "damage", [{".git/index": "x" * 99}, {".git/HEAD": ""}, {"sub/.git": "gitdir: gone"}]
)
def test_a_repository_that_git_refuses_sends_nothing(root, damage):
    repository(root, empty("sub/a"))
    write(root, damage)
    with pytest.raises(CannotTravel, match="cannot tell which files are ignored"):
        sent(".")


def test_git_runs_no_program_of_the_repository_and_obeys_no_hook_s_variables(root, tmp_path, monkeypatch):
    repository(root, empty("a", "b") | {".gitignore": "b"}, ["a"])
    git(root, "config", "core.fsmonitor", f"touch {tmp_path}/ran; false")
    repository(tmp_path / "other", empty("b"), ["b"])
    with monkeypatch.context() as patch:
        patch.setenv("GIT_DIR", str(tmp_path / "other/.git"))
        assert sent(".") == tracked_files(root) == {"a"}
    assert not (tmp_path / "ran").exists()
    git(root, "ls-files")
    assert (tmp_path / "ran").exists()


def test_a_file_with_a_secret_of_the_environment_must_be_named(root, monkeypatch):
    monkeypatch.setenv("API_KEY", "9f8e7d6c5b4a")
    monkeypatch.setenv("DB_PASSWORD", "postgres")
    write(root, {"config.py": "KEY = '9f8e7d6c5b4a'", "notes.txt": "We use postgres."})
    with pytest.raises(CannotTravel, match=r"config\.py.*the value of your variable API_KEY"):
        sent(".")
    assert sent(".", "config.py") == {"config.py", "notes.txt"}


@pytest.mark.parametrize(
    ("value", "text"),
    [
        *(("9f8e7d6c5b4a", " " * before + "9f8e7d6c5b4a") for before in (900_000, 2**21 - 5, 2_500_000)),
        ("correcthorse", "password=correcthorse"),
    ],
    ids=["in a bundle", "across two chunks", "in a later chunk", "a word"],
)
def test_a_secret_of_the_environment_is_found_late_in_a_file_and_as_a_word(root, monkeypatch, value, text):
    monkeypatch.setenv("DB_PASSWORD", value)
    write(root, {"app.js": text})
    with pytest.raises(CannotTravel, match=r"app\.js.*the value of your variable DB_PASSWORD"):
        sent(".")


def test_a_doubtful_secret_does_not_hide_a_later_key(root):
    write(root, {"data.txt": f"{TOKEN}\n" + " " * 2**21 + "-----BEGIN " + "PRIVATE KEY-----\nMIIE"})
    with pytest.raises(CannotTravel, match="holds a private key"):
        sent(".")


def test_a_placeholder_for_a_password_refuses_no_ordinary_code(root, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "password")
    write(root, {"db.py": "connect(password=password)"})
    assert sent(".") == {"db.py"}


@pytest.mark.parametrize("secret", [TOKEN, "-----BEGIN " + "PRIVATE KEY-----\nMIIE", "ab" * 32])
def test_a_secret_travels_only_if_files_names_its_file(root, secret):
    write(root, {"data/my.key": secret})
    for _ in range(2):
        assert sent("data/my.key") == sent(".", "data/my.key") == {"data/my.key"}
        for files, arguments in (["."], []), (["data"], []), ([], [Path("data/my.key")]):
            with pytest.raises(CannotTravel, match="name this very file") as refused:
                sent(*files, arguments=arguments)
            assert secret not in str(refused.value)


NAMES = [f"{a}{b}{c}" for a in ("a", "b") for b in ("", "/a", "/b") for c in ("/a.x", "/c", "/#d ")]
PARTS = st.sampled_from(["a", "b", "c", "*", "**", "*.x", "?", "[ab]", "[!a]", "\\#d\\ ", "#d", "c  "])
LINES = st.builds(
    lambda start, parts, end: start + "/".join(parts) + end,
    st.sampled_from(["", "", "!", "/", "!/"]),
    st.lists(PARTS, min_size=1, max_size=3),
    st.sampled_from(["", "/"]),
)


@pytest.mark.long
@settings(max_examples=60, deadline=None)
@given(st.lists(LINES, max_size=5), st.lists(LINES, max_size=2))
def test_without_a_repository_the_patterns_mean_what_they_mean_to_git(outer, inner):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name).resolve()
        write(folder, empty(*NAMES) | {".gitignore": "\n".join(outer), "a/.gitignore": "\r\n".join(inner)})
        paths = [f"{folder}/{name}" for name in NAMES]
        found = IgnoredPaths(folder).among(paths)
        git(folder, "init", "--template=")
        assert found == IgnoredPaths(folder).among(paths)
        kept = git(folder, "ls-files", "-oz", "--exclude-standard").split("\0")
        assert found == {f"{folder}/{name}" for name in NAMES if name not in kept}
