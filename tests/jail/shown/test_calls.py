"""A jail runs calls in the project view, and keeps all that is private to a call out of the project."""

import shutil
import sqlite3
import tempfile
from pathlib import Path

import pytest

from noria._core import MachineFailure
from noria.jail.mounts.view import Python
from noria.jail.protocol import joined
from noria.jail.protocol.calls import Call, InvalidCall, pack_header
from noria.jail.protocol.outputs import is_salvage, split_result
from noria.jail.protocol.project import REPORT
from noria.jail.trial import _library
from noria.native.bootstrap.references import MODEL_LINK, MODEL_LINKS_VARIABLE, OUTSIDE_VARIABLE
from noria.node.doctor import check_project_view
from noria.work.units.receipts import Status
from tests.native.jails import source_of

pytestmark = pytest.mark.long
TOKEN = "import os, sys; result = vars(sys).setdefault('token', os.urandom(8)), "


def test_a_call_reads_the_project_under_its_own_names_and_reports_its_changes(project):
    (project.root / "data").write_text("rows")
    ended = project.run(f"test $(pwd -P) = {project.root} && cat data > copy")
    assert project.written_by(ended) == {"copy": b"rows"}
    assert not (project.root / "copy").exists()


def test_roots_and_sent_files_below_other_top_folders_are_mounted_too(project, tmp_path):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as store:
        Path(store, "reference").write_text("genome ")
        project.source.add_root(Path(store))
        name = f".noria-up-{len(project.root.parents)}/srv/noria-test/sent"
        files = source_of({name: b"table"}, tmp_path / "sent")
        env = ((OUTSIDE_VARIABLE, f"/srv/noria-test/sent\t{name}"),)
        script = f"cat {store}/reference /srv/noria-test/sent"
        assert project.stdout(script, files=files, env=env) == "genome table"


def test_a_sent_file_directly_in_tmp_is_that_of_each_call(project, tmp_path):
    name = f".noria-up-{len(project.root.parents) - 1}/noria-test.csv"
    env = ((OUTSIDE_VARIABLE, f"/tmp/noria-test.csv\t{name}"),)
    for text in "one", "other":
        files = source_of({name: text.encode()}, tmp_path / "sent")
        assert project.stdout("cat /tmp/noria-test.csv", files=files, env=env) == text


def test_an_interpreter_may_lie_in_the_project(project):
    view = project.machine.view
    program = project.root / ".pixi/envs/default/bin/python"
    program.parent.mkdir(parents=True)
    program.write_text("#!/bin/sh\ncat data\n")
    program.chmod(0o755)
    view.pythons["3.99"] = Python("3.99", program, program.parents[1])
    view._added.append(program.parents[1])
    (project.root / "data").write_text("rows")
    assert not project.machine.taken_root([str(project.root)])
    assert project.written_by(project.run(".pixi/envs/default/bin/python > copy")) == {"copy": b"rows"}


def test_without_a_client_a_call_has_only_its_sent_files(project, tmp_path):
    (project.root / "unsent").touch()
    assert project.stdout("ls", files=source_of({"sent": b""}, tmp_path / "sent"), link=None) == "sent\n"


def test_a_root_that_the_jail_needs_itself_is_refused(project):
    assert project.machine.taken_root([str(project.root), "/usr/src/app"]) == "/usr/src/app"
    with pytest.raises(MachineFailure, match="cannot see '/usr/src/app'"):
        project.run("true", project=(str(project.root), "/usr/src/app"))


@pytest.mark.parametrize(
    "fields",
    [
        {"project": ("/a", "/b/../etc"), "folder": "/a"},
        {"project": ("/a", "b"), "folder": "/a"},
        {"project": ("/a", "/"), "folder": "/a"},
        {"project": ("/a", "/b\n/etc"), "folder": "/a"},
        {"project": ("/a", "/b"), "folder": "/b"},
        {"project": ("/a",), "folder": "/ab"},
        {"project": ("/a",)},
    ],
)
def test_an_unfit_project_is_no_valid_call(fields):
    with pytest.raises(InvalidCall):
        pack_header(Call(1, 1 << 30, 1, b"", ("true",), **fields))


def test_a_current_folder_that_cannot_be_used_is_no_fault_of_the_node(project):
    (project.root / "out").touch()
    with pytest.raises(MachineFailure, match="cannot enter its folders") as caught:
        project.run("true", checkpoint="out/state")
    assert type(caught.value) is MachineFailure


@pytest.mark.parametrize(
    ("end", "status"),
    [("exit 3", Status.FAILED), ("kill -9 $$", Status.FAILED), ("sleep 99", Status.OUT_OF_FUEL)],
)
def test_a_failed_or_killed_call_returns_its_report(project, end, status):
    ended = project.run(f"echo 'no such column' > log; {end}", seconds=3)
    assert ended.status == status
    assert project.written_by(ended) == {"log": b"no such column\n"}
    assert b'"0:log", "no such column"' in ended.log
    files = split_result(ended.status, ended.output)[1]
    assert is_salvage(files, Call(1, 1, 1, b"", project=("/a",)))
    assert not is_salvage(files, Call(1, 1, 1, b""))


def test_changes_that_cannot_travel_fail_a_call_but_cost_no_checkpoint(project, monkeypatch):
    monkeypatch.setattr("noria.jail.project.handle.FILES_MAX", 3)
    script = "echo 1 > draft; mv draft state; touch a b c; "
    assert project.run(script, checkpoint="state").status == Status.OUTPUT_LIMIT
    ended = project.run(script + "exit 1", checkpoint="state")
    assert (ended.status, project.files_of(ended)) == (Status.FAILED, {"state": b"1\n"})
    assert b"the files are not kept" in ended.log


def test_a_failed_calls_changes_do_not_reach_the_next_call(project):
    assert project.run("echo 1 > half; exit 1").status == Status.FAILED
    assert project.stdout("ls") == ""


def test_large_values_and_results_stay_out_of_the_project(project, tmp_path):
    files = source_of({".noria/values/0": b"large"}, tmp_path / "sent")
    ended = project.run("cp /noria/files/.noria/values/0 /job/.noria-result; ls -A > listed", files=files)
    assert project.files_of(ended)[".noria-result"] == b"large"
    assert project.written_by(ended) == {"listed": b"listed\n"}


def test_a_file_in_the_private_folder_is_not_lost_silently(project):
    ended = project.run("echo 1 > /job/out")
    assert "out" not in project.files_of(ended)
    assert b"'/job/out' is discarded" in ended.log


def test_the_names_of_a_models_cache_lead_to_the_sent_models(project, tmp_path):
    files = source_of({".noria/models/weights": b"w"}, tmp_path / "sent")
    env = (
        (MODEL_LINKS_VARIABLE, f"hub\t.noria/models\n{MODEL_LINK}\t.noria/models"),
        (OUTSIDE_VARIABLE, f"{tmp_path}/.cache/hub\t{MODEL_LINK}\n/usr/hub\t{MODEL_LINK}"),
    )
    ended = project.run(f"cat hub/weights {tmp_path}/.cache/hub/weights > both", files=files, env=env)
    assert project.written_by(ended) == {"both": b"ww"}


def test_the_folders_above_outputs_exist(project):
    ended = project.run("echo 1 > results/a/out", outputs=("results/a/out",))
    assert project.written_by(ended) == {"results/a/out": b"1\n"}


def test_a_checkpoint_file_is_private_and_survives_a_kill(project, tmp_path):
    (project.root / "runs").mkdir()
    (project.root / "runs/state").write_text("the user's own")
    script = "cat runs/state > draft; echo step >> draft; mv draft runs/state; echo 1 > log; "
    ended = project.run(script + "sleep 99", checkpoint="runs/state", seconds=3)
    assert project.files_of(ended)["runs/state"] == b"step\n"
    assert project.written_by(ended) == {"log": b"1\n"}
    files = source_of({"runs/state": b"step\n"}, tmp_path / "sent")
    ended = project.run(script + "cp runs/state result", checkpoint="runs/state", files=files)
    assert project.written_by(ended) == {"log": b"1\n", "result": b"step\nstep\n"}
    assert "runs/state" not in project.files_of(ended)


def test_a_half_written_checkpoint_gives_way_to_the_last_whole_one(project):
    script = """
    import os, time
    with open("draft", "w") as file:
        file.write("whole")
    os.rename("draft", "state")
    while not os.path.exists("/.home/copied"):
        time.sleep(0.02)
    file = open("state", "w")
    print("ha", file=file, flush=True)
    os._exit(1)
    """
    run = project.start(script, is_python=True, checkpoint="state")
    while not (copies := list(project.folder.glob("jails/*/checkpoints/complete"))):
        assert not run.stopping.wait(0.02)
        assert not run.done()
    (copies[0].parents[1] / "home/copied").touch()
    assert project.files_of(run.result(150))["state"] == b"whole"


def test_a_checkpoint_folder_is_private_and_is_restored(project, tmp_path):
    ended = project.run("echo 1 > saved/one; ln -s one saved/last; exit 1", checkpoint="saved/")
    assert project.written_by(ended) == {}
    saved = {name: data for name, data in project.files_of(ended).items() if name != REPORT}
    files = source_of(saved, tmp_path / "sent")
    ended = project.run("cp saved/last saved/model", checkpoint="saved/", files=files)
    assert project.written_by(ended) == {}
    assert project.files_of(ended)["saved/model"] == b"1\n"


def test_a_checkpoint_behind_a_link_gives_away_no_file_of_the_machine(project, tmp_path):
    (tmp_path / "keys/saved").mkdir(parents=True)
    (tmp_path / "keys/saved/key").write_text("secret")
    ended = project.run(f"rm -r runs; ln -s {tmp_path}/keys runs; exit 1", checkpoint="runs/saved/")
    assert b"secret" not in project.files_of(ended).values()


def test_a_runner_keeps_its_modules_until_one_of_them_changes(project):
    (project.root / "model.py").write_text("RATE = 1")
    (project.root / "fast.so").write_bytes(_library())
    script = "import sys, ctypes; sys.path.append('.'); import model; ctypes.CDLL('./fast.so'); "
    script += f"{TOKEN} model.RATE"
    first = project.value(script)
    (project.root / "unrelated").touch()
    assert project.value(script) == first
    (project.root / "model.py").write_text("RATE = 22")
    token, rate = project.value(script)
    assert (token != first[0], rate) == (True, 22)


def test_a_runner_keeps_its_connection_to_an_unchanged_database(project):
    with sqlite3.connect(project.root / "rows.db") as database:
        database.execute("create table rows as select 7")
    database.close()
    script = (
        "import sqlite3, sys; sys.db = vars(sys).get('db') or sqlite3.connect('rows.db'); "
        f"{TOKEN} sys.db.execute('select * from rows').fetchone()"
    )
    assert project.value(script) == project.value(script)


def test_joined_calls_return_their_own_changes_and_see_no_others(project, monkeypatch):
    monkeypatch.setattr(joined, "START_SECONDS", 100)
    assert project.files_of(project.run("pass", is_python=True)) == {}
    scripts = b"result = 2", b"open('out', 'w').write('3')", b"open('out')"
    further = joined.pack_further([joined.FurtherCall(0, each, frozenset(), {}) for each in scripts])
    ended = project.run("result = 1", is_python=True, section=further)
    earlier = joined.split_earlier(ended.log, 4)[0]
    assert [split_result(Status.OK, each.output)[0] for each in earlier[:2]] == [b"1", b"2"]
    assert [b"3" in each.files().in_memory.values() for each in earlier] == [False, False, True]
    assert ended.status == Status.FAILED


def test_a_file_that_a_call_leaves_open_is_complete(project):
    script = "import sys; sys.log = vars(sys).get('log') or open('log', 'w'); sys.log.write('row')"
    for _ in range(2):
        assert project.written_by(project.run(script, is_python=True)) == {"log": b"row"}


def test_the_servers_files_count_towards_the_disk(new_project):
    project = new_project(storage_bytes=16 << 20)
    ended = project.run("head -c 40M /dev/zero > large; sleep 99")
    assert ended.status == Status.OUTPUT_LIMIT


def test_the_servers_memory_counts_but_not_its_nameless_files(project):
    script = """
    import tempfile, time
    with tempfile.TemporaryFile(dir=".") as file:
        for _ in range(80):
            file.write(bytes(1 << 20))
        time.sleep(0.6)
    """
    assert project.run(script, is_python=True, memory_bytes=64 << 20).status == Status.OK
    # The shell itself needs less than a mebibyte.
    assert project.run("sleep 99", memory_bytes=4 << 20).status == Status.MEMORY_LIMIT


def test_the_doctor_tries_the_view(project, monkeypatch):
    assert check_project_view().status == "ok"
    monkeypatch.setattr(shutil, "which", lambda _: None)
    assert check_project_view().status == "warn"


@pytest.mark.parametrize(("checkpoint", "file"), [("out/state", "out/state"), ("out/run/", "out/run/state")])
@pytest.mark.parametrize("is_absolute", [False, True])
def test_a_checkpoint_may_lie_behind_a_link_of_the_project(project, tmp_path, checkpoint, file, is_absolute):
    (store := project.root / "store").mkdir()
    (store / "data").write_text("step\n")
    (store / "state").write_text("the user's own")
    (project.root / "out").symlink_to(store if is_absolute else "store")
    script = f"cat {file} out/data > out/draft; mv out/draft {file}; cp {file} out/log; exit 1"
    files = None
    for steps in (b"step\n", b"step\nstep\n"):
        ended = project.run(script, checkpoint=checkpoint, files=files)
        assert project.files_of(ended)[file] == steps
        assert project.written_by(ended) == {"store/log": steps}
        files = source_of({file: steps}, tmp_path / "sent")


def test_a_link_that_takes_the_checkpoint_out_of_the_project_is_no_fault_of_the_node(project, tmp_path):
    (tmp_path / "store").mkdir()
    (project.root / "out").symlink_to(tmp_path / "store")
    with pytest.raises(MachineFailure) as caught:
        project.run("true", checkpoint="out/state")
    assert type(caught.value) is MachineFailure
