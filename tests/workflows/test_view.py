"""A job sees the project as it would on the user's machine, or fails and says why."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from noria.jail.placing import COPIED_BYTES_MAX
from noria.workflows.files import listing
from tests.conftest import REPOSITORY
from tests.jail.gpus.conftest import hardware as hardware
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, environment_for, project_with, snakemake, tree_of

ALIKE = """
    rule looks:
        input: "made/link", "made/far", "made/whole", "made/fixed", "alias/a", "far", "kept"
        output: "alias/seen"
        shell:
            "(find made data alias dangling far scratch -printf '%p %y %m\\\\n' | sort;"
            "cat made/link made/far; find . -name main;"
            "stat -c %N made/link made/whole dangling; stat -c %a kept; umask; date -d @0; test -d .git"
            ") > {output}"
    rule makes:
        input: "alias/a", "far", "kept"
        output: "made/link", "made/far", "made/whole", protected("made/fixed"), "made/copy"
        shell:
            "ln -s ../alias/a made/link; ln -s $(realpath far) made/far; ln -s $PWD/kept made/whole;"
            "echo > made/fixed; cp -p kept made/copy; mkdir -p scratch/empty; ln -s empty scratch/link"
"""
UNUSUAL = """
    import os
    rule all:
        input: "searched", "permitted", "large.txt", "large.link", expand("{s}.out", s=SHADOWS)
    rule searches:
        output: "searched"
        shell: "$(echo dnif | rev) . -name 'm?in' > {output}"
    rule permits:
        output: touch("flag")
        shell: "chmod 750 tool data; chmod 600 $(echo tpek | rev)"
    rule permitted:
        input: "flag", "tool"
        output: "permitted"
        shell: "(./tool; find data tool kept ! -name 'side-*' -printf '%p %m\\n') > {output}"
    rule copies_large:
        input: "large"
        output: "large.txt", "large.link"
        shell: "find {input} -printf %m > {output[0]}; ln -s {input} {output[1]}"
    for depth in SHADOWS:
        rule:
            name: depth.replace("-", "_")
            input: "data/a"
            output: f"{depth}.out"
            log: f"logs/{depth}.log"
            shadow: depth
            run:
                shell("(stat -c '%n %F' data data/a; ls data/a*) > {output}; echo litter > litter")
                shell("echo {rule} > data/side-{rule}; echo logged > {log}")
""".replace("SHADOWS", '["minimal", "copy-minimal", "shallow", "full"]')
DIFFERING = """
    rule deep:
        output: "deep"
        shell: "cat $(echo tig. | rev)/refs/main || true; touch {output}"
    rule settings:
        output: "settings"
        shell: "(cat $(printenv HOME)/.Rprofile || true) > {output}"
    rule target:
        input: "far"
        output: "target"
        shell: "realpath {input} > {output}"
    rule counts:
        output: "counts"
        shell: "ls $(echo ynam | rev) | wc -l > {output}"
"""
AROUND = """
    workdir: "run"
    disk = os.path.join(os.path.dirname(workflow.basedir), "disk")
    config["title"] = f"{disk}/raw"
    config["lists"] = {"masked": f"{disk}/masked.bed", "private": f"{disk}/private.bed"}
    rule looks:
        input: "../reference"
        output: "looked"
        script: "scripts/look.py"
    config |= {"hidden": f"{disk}/.hidden", "unread": f"{disk}/private.bed", "read": f"{disk}/masked.bed"}
    rule returns:
        input: workflow.basedir + "/unused/../reference"
        output: "returned"
        run:
            print(config["hidden"], "unread")
            Path(output[0]).write_text(Path(input[0]).read_text() + Path(config.get("read")).read_text())
    rule follows:
        input: "raw/../notes"
        output: "followed"
        shell: "cp {input} {output}"
"""
LOOK = """\
import os
paths = [snakemake.input[0] + ".bwt", snakemake.config["lists"]["masked"]]
print(snakemake.config["title"])
print(os.listdir("war"[::-1]), *map(os.path.exists, paths), end="", file=open(snakemake.output[0], "w"))
"""
AROUND_FILES = {
    "scripts/look.py": LOOK,
    "reference": "reference",
    **dict.fromkeys(["reference.bwt", "unused/a", "run/notes", "../disk/raw/a.csv", "../disk/notes"], "1"),
    **dict.fromkeys(["../disk/masked.bed", "../disk/private.bed", "../disk/.hidden"], "1"),
}
FILES = {
    "data/a": "a\n",
    "kept": "kept\n",
    ".git/refs/main": "1",
    "../far": "far\n",
    "../home/.Rprofile": "1",
}


@pytest.fixture(autouse=True)
def _jail():
    require_jail()


def linked_project(parent: Path, snakefile: str) -> Path:
    folder = project_with(parent, snakefile, FILES)
    for name, text in {"alias": folder / "data", "dangling": "nothing", "far": parent / "far"}.items():
        (folder / name).symlink_to(text)
    (folder / "kept").chmod(0o440)
    return folder


def test_links_modes_and_empty_folders_are_as_on_this_machine(tmp_path, request):
    umask = os.umask(0o027)
    request.addfinalizer(lambda: os.umask(umask))
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = linked_project(tmp_path, ALIKE)
        done = snakemake(folder, *words, TZ="XYZ-3")
        assert done.returncode == 0, done.stdout
        trees.append({name: one for name, one in tree_of(folder).items() if not name.startswith("scratch")})
        folder.rename(tmp_path / str(len(trees)))
    assert trees[1] == trees[0]


@pytest.mark.long
def test_searches_changed_modes_large_inputs_and_shadows_are_as_on_this_machine(tmp_path):
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(tmp_path, UNUSUAL, FILES | {"tool": "echo tool\n", "large": ""})
        os.truncate(folder / "large", COPIED_BYTES_MAX + 1)
        done = snakemake(folder, *words)
        assert done.returncode == 0, done.stdout
        for name in "tool", "kept", "large":
            (folder / name).unlink()
        trees.append(tree_of(folder))
        folder.rename(tmp_path / str(len(trees)))
    assert trees[1] == trees[0]
    assert "data/side-shallow" in trees[1]
    assert (
        "permits has written, changed or removed 'data', 'kept', 'tool' without declaring that" in done.stdout
    )


def test_what_cannot_be_shown_fails_until_the_user_accepts_it(tmp_path):
    folder = linked_project(tmp_path, DIFFERING)
    (folder / "many").mkdir()
    for number in range(4100):
        (folder / f"many/{number}").touch()
    home = str(tmp_path / "home")
    done = snakemake(folder, "deep", "settings", "target", "counts", *IN_JAIL, "--keep-going", HOME=home)
    assert "deep failed on Noria: it uses '.git/refs/main'" in done.stdout, done.stdout
    assert "settings failed on Noria: it reads your settings in '~/.Rprofile'" in done.stdout
    assert (folder / "target").read_text() == f"{tmp_path}/far\n"
    assert (folder / "counts").read_text() == "4100\n"
    done = snakemake(folder, "deep", "settings", *IN_JAIL, "--noria-without=.git,~/.Rprofile,many", HOME=home)
    assert done.returncode == 0, done.stdout


def test_a_listing_names_the_folder_that_is_too_large(tmp_path, monkeypatch):
    monkeypatch.chdir(project_with(tmp_path, "", {f"many/{number}": "" for number in range(9)}))
    monkeypatch.setattr(listing, "ENTRIES_MAX", 5)
    assert listing.list_project([], [], set()).overflows == "many"
    assert not listing.list_project([], [], set(), ["many"]).overflows


def test_a_changed_common_environment_reruns_but_another_executor_does_not(tmp_path):
    rule = 'rule tool:\n    output: "made"\n    shell: "tool > {output}"\n'
    folder = project_with(tmp_path, rule, {"all.yml": "channels: [tiny]\ndependencies: [tool]\n"})
    words = *IN_JAIL, "--noria-conda", "all.yml"
    with Channel(tmp_path) as channel:
        channel.add("tool")
        assert snakemake(folder, *words, NORIA_CONDA_CHANNELS=channel.option).returncode == 0
    assert "Nothing to be done" in snakemake(folder, *words).stdout
    (folder / "all.yml").write_text("channels: [tiny]\ndependencies: [tool=1]\n")
    assert "Nothing to be done" in snakemake(folder, "--cores", "1").stdout
    assert "rule tool:" in snakemake(folder, *words, "--dry-run").stdout


def test_a_rule_gets_its_gpu(tmp_path, hardware):
    hardware.nvidia(0)
    rules = f"""
        from noria.jail.gpus import devices
        devices.ROOT = type(devices.ROOT)({str(hardware.root)!r})
        rule looks:
            output: "gpus{{n}}"
            resources: gpu=lambda wildcards: int(wildcards.n)
            shell: "find /dev -name 'nvidia?' > {{output}}"
    """
    folder = project_with(tmp_path, rules)
    done = snakemake(folder, "gpus0", "gpus1", *IN_JAIL, PATH=os.environ["PATH"])
    assert done.returncode == 0, done.stdout
    assert [(folder / name).read_text() for name in ("gpus0", "gpus1")] == ["", "/dev/nvidia0\n"]


def test_the_guides_slurm_array_runs(tmp_path):
    page = (REPOSITORY / "docs/guide/workflows.md").read_text()
    [commands] = re.findall(r"test_the_guides_slurm_array_runs -->\n```sh\n(.*?)```", page, re.DOTALL)
    folder = project_with(tmp_path, "", {"job.sh": "echo $SLURM_ARRAY_TASK_ID > task-$SLURM_ARRAY_TASK_ID\n"})
    variables = environment_for(folder)
    local = commands.replace("--native", "--native --local")
    subprocess.run(["sh", "-ec", local], cwd=folder, env=variables, check=True, timeout=120)
    assert [path.read_text() for path in sorted(folder.glob("out/task-*"))] == ["1\n", "2\n", "3\n"]


def test_paths_around_the_working_folder_are_found_or_refused(tmp_path):
    folder = project_with(tmp_path, AROUND, AROUND_FILES)
    (folder / "run/raw").symlink_to("../../disk/raw")
    options = *IN_JAIL, "--keep-going", f"--noria-without={tmp_path}/disk/raw"
    done = snakemake(folder, "looks", "returns", "follows", *options)
    assert (folder / "run/looked").read_text() == "['a.csv'] True True", done.stdout
    assert f"looks reads '{tmp_path}/disk/masked.bed', so it runs again" in done.stdout
    assert (folder / "run/returned").read_text() == "reference1"
    assert "private.bed" not in done.stdout
    assert f"has '..' after a link, which no job follows: write '{tmp_path}/disk/notes'" in done.stdout
