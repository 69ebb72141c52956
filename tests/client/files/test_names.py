"""Two files never share a path in calls, and a path keeps its folders below the project."""

import os
import warnings
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from uuid import uuid4

import pytest

from noria import FileNotSent, LocalExecutor, MalformedResult, NativeExecutor
from noria.client.files import renaming
from noria.client.files.executor_files import ExecutorFiles
from noria.functions.results.decode import decode_result
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.guest.encoder import encode
from tests.native.jails import require_jail

A = Path("data/a.txt")


def write(path, text=""):
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text or str(path))
    return path


def arrival(files, path):
    """Return a path's name in a call, and what the call reads there."""
    (name,), _, unit = files.call("f", (path,))
    [entry] = [each for each in unit.source.folder.entries if each.path == str(name).lstrip("/")]
    return str(name), b"".join(map(unit.source.read, entry.chunks)).decode()


def test_a_path_keeps_the_folders_below_the_one_that_it_shares_with_the_current_folder(project):
    write("tmp/x")
    write(project.parent / "raw/patients/x")
    (project.parent / "alias").symlink_to(project)
    files = ExecutorFiles()
    for path, name in {
        A: "data/a.txt",
        project / A: "/.noria/current-folder/data/a.txt",
        project.parent / "alias" / A: "/.noria/current-folder/data/a.txt",
        Path("../project/data/empty/../a.txt"): "/.noria/current-folder/data/a.txt",
        Path("tmp/x"): "/.noria/current-folder/tmp/x",
        Path("../raw/patients/x"): "/.noria/outer-folder/raw/patients/x",
        project.parent / "raw/patients/x": "/.noria/outer-folder/raw/patients/x",
    }.items():
        assert arrival(files, path) == (name, path.read_text())


@pytest.mark.long
def test_no_two_files_share_a_name_in_the_life_of_an_executor(project, monkeypatch):
    home = project / "one/two"
    folders = [home, home / "sub", home.parent, project, home.parent / "other", project.parent]
    for folder in folders:
        for name in ("x", "data/x", "usr/x", "current-folder/x", "deep/er/y"):
            write(folder / name)
        (folder / "link").symlink_to("deep/er")
        write(folder / "deep/x")
    monkeypatch.chdir(home)
    files = ExecutorFiles()
    spellings = ["x", "data/x", "usr/x", "current-folder/x", "link/../x", "../x", "../data/x", "../../x"]
    seen = {}
    for folder in [*folders, *folders]:
        monkeypatch.chdir(folder)
        for path in filter(Path.exists, map(Path, spellings)):
            for given in (path, path.absolute()):
                name, text = arrival(files, given)
                assert seen.setdefault(name, text) == text == path.read_text()
    assert len(set(seen.values())) == 5 * len(folders)


def test_a_missing_path_is_renamed_only_if_it_belongs_to_the_project(project):
    # Other programs also write to these folders, so a plain name might exist.
    foreign = [f"/tmp/{uuid4()}", f"/opt/{uuid4()}"]
    given = [project / "new/x", project.parent / "x", Path("new/x"), *map(Path, foreign)]
    names = ["/.noria/current-folder/new/x", "/.noria/outer-folder/x", "new/x", *foreign]
    assert list(map(str, ExecutorFiles().call("f", given)[0])) == names


def test_a_result_cannot_grow_without_bound_through_its_paths(project, monkeypatch):
    monkeypatch.setattr(renaming, "MAX_BYTES", 10_000)
    unit = ExecutorFiles().call("f", (project / A,))[2]
    output = OUTPUT_MAGIC + b"V" + encode(["/.noria/current-folder " * 10] * 80)
    with pytest.raises(MalformedResult, match="too large"), unit.renaming.restoring():
        decode_result(output, {})


def check_call(function, arguments, **options):
    ExecutorFiles(**options).submitted(function, arguments, {})[1].note_code([function])


def has_label(labels, path):
    return labels.get(path)


@pytest.mark.parametrize(
    ("function", "path", "words"),
    [
        (lambda path: path.parent.name, "data/a.txt", None),
        (lambda path: path.parts[-2], "data/a.txt", None),
        (lambda path: "data" in str(path), "data/a.txt", None),
        (lambda path: [each.parent.name for each in path.iterdir()], "data", None),
        (lambda path: path.with_suffix(".png").exists(), "data/a.txt", None),
        (lambda path: {"project": str(path)}, "data/a.txt", None),
        (lambda path: path.parent.name, "../outside.txt", "takes the name"),
        (lambda path: path.parent.parent.name, "data/a.txt", "takes the name"),
        (lambda path: path.parents[1].name, "data/a.txt", "takes the name"),
        (lambda path: path.parts[-3], "data/a.txt", "takes the name"),
        (lambda path: "project" in str(path), "data/a.txt", "looks for 'project'"),
        (lambda path: path.relative_to(Path.cwd()), "data/a.txt", "with the current folder"),
    ],
)
@pytest.mark.parametrize("is_native", [False, True])
def test_only_code_that_needs_a_hidden_folder_is_warned(function, path, words, is_native):
    submit = partial(check_call, function, (Path(path).absolute(),), keeps_tmp=is_native)
    with pytest.warns(FileNotSent, match=words) if words else warnings.catch_warnings(action="error"):
        submit()


def test_a_call_that_misses_the_neighbour_of_an_absolute_path_fails(tier):
    with tier() as made:
        for work in (
            lambda path: path.with_name("b é.txt").exists(),
            lambda path: [*path.parent.glob("*.txt")],
        ):
            with pytest.raises(FileNotSent, match=r"will not find '/.*/data/b é\.txt'"):
                made.submit(work, A.absolute()).result()


def test_the_parameter_tells_which_path_loses_its_folder(project):
    arguments = project / A, project / "data"
    check_call(lambda file, folder: file.parent.name, arguments)
    with pytest.warns(FileNotSent, match="takes the name"):
        check_call(lambda file, folder: folder.parent.name, arguments)


def test_a_comparison_with_a_path_that_keeps_its_name_is_warned_of(project):
    path = project / A
    labels = {path: 1}
    for function in (lambda one: one == path, lambda one: project in one.parents, partial(has_label, labels)):
        with pytest.warns(FileNotSent, match="compares paths with"):
            check_call(function, (path,))


@dataclass
class Row:
    source: object


def describe(path, root, new):
    return [
        "patients" in str(path),
        path.parent.name,
        str(path.relative_to(root)),
        path.resolve().relative_to(root.resolve()).parts,
        path.read_text(),
        path.with_suffix(".json").read_text(),
        {path: Row(path.with_suffix(".png")), str(path): f"read {path}: done"},
        sorted(root.rglob("*.csv")),
        new,
        str(new),
    ]


def save(new):
    new.parent.mkdir(parents=True, exist_ok=True)
    new.write_text("new")


@pytest.fixture(params=["sandbox", "native"])
def make(request):
    if request.param == "native":
        require_jail()
    return partial(NativeExecutor.local if request.param == "native" else LocalExecutor, 1)


@pytest.mark.long
def test_a_call_answers_as_in_this_process_also_after_the_project_has_moved(make, project, monkeypatch):
    for folder in ("patients", "../raw/patients"):
        write(f"{folder}/s1/x.csv")
        write(f"{folder}/s1/x.json")

    def run():
        roots = [Path("patients").absolute(), Path("../raw/patients"), Path("../raw/patients").resolve()]
        calls = [(root / "s1/x.csv", root, root / "new.txt") for root in roots]
        calls.append((roots[0] / "s1/x.csv", roots[0], Path.cwd() / "results/new.txt"))
        with make(resume="run") as executor:
            futures = [executor.submit(describe, *call) for call in calls]
            expected = [describe(*call) for call in calls]
            assert [future.result() for future in futures] == expected
            assert list(executor.map(describe, *zip(*calls, strict=True))) == expected
        return [future.is_reused for future in futures]

    assert run() == [False] * 4
    moved = project.parent / "some/where"
    moved.mkdir(parents=True)
    (project.parent / "raw").rename(moved / "raw")
    monkeypatch.chdir(project.rename(moved / "renamed"))
    assert run() == [True] * 4


@pytest.mark.long
def test_a_table_of_paths_has_the_scripts_names(project):
    def table(path):
        import pandas as pd

        names = [str(path), None, "other", str(path.parent)]
        columns = {kind: pd.Series(names, dtype=kind) for kind in ("str", "string", "object", "category")}
        return pd.DataFrame(columns).set_index("str")

    require_jail()
    with NativeExecutor.local(1) as executor:
        assert executor.submit(table, project / A).result().equals(table(project / A))


@pytest.mark.long
def test_an_absolute_path_has_its_neighbours_its_latest_content_and_a_place_for_output(make, project):
    path = project / A
    with make(files=["data"], output="out") as executor:
        assert executor.submit(lambda one: one.with_name("b é.txt").read_text(), path).result() == "two"
        for text in ("first", "second"):
            path.write_text(text)
            assert executor.submit(lambda one: one.read_text(), path).result() == text
        executor.submit(save, project / "plots/new.txt").result()
        with pytest.raises(FileNotFoundError) as raised:
            executor.submit(lambda one: one.with_name("gone").read_text(), path).result()
        with pytest.raises(FileNotSent, match=r"'current-folder' in place of.*allow="):
            executor.submit(lambda one: os.path.split(one.parent)[1], project / "data").result()
    assert raised.value.filename == str(path.with_name("gone"))
    assert Path("out/plots/new.txt").read_text() == "new"
