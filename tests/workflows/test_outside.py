"""A workflow whose data and results lie outside its working folder."""

import shutil
from textwrap import dedent

from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake, tree_of

OUTSIDE = """
    FAR = config["far"]
    rule joins:
        input: "../results/store", FAR + "/counts.txt", "../results/link"
        output: FAR + "/joined.txt", touch("../results/done")
        shell: "(ls -A {input[0]}; cat {input[1]} {input[2]} {input[1]}.side; ls ../tables/) > {output[0]}"
    rule counts:
        input: "../data/a.csv"
        output: temp(FAR + "/counts.txt")
        log: "../logs/counts.log"
        shell: "ls $(dirname {input}) > {output}; echo side > {output}.side; echo counted > {log}"
    rule stores:
        input: "../data/a.csv"
        output: directory("../results/store"), "../results/link"
        shell:
            "mkdir {output[0]}; echo 1 > {output[0]}/.zarray; ln -s {input} {output[1]};"
            "echo 2 > {output[0]}/0; ln -s 0 {output[0]}/latest;"
            "f={input}; cat ${{f%.csv}}.meta > $(dirname {output[0]})/notes.txt"
    rule fails:
        output: "../results/fails"
        log: FAR + "/fails.log"
        shell: "echo the reason > {log}; false"
"""
LINKS = """
    rule reads:
        input: "links", "reference"
        output: "read"
        shell: "(cat links/* reference/*; find links -type l | sort) > {output}"
    rule links:
        input: "fastq", "../data"
        output: directory("links"), directory("reference")
        shell: "mkdir links; ln -s ../fastq/a.fq ../../data/b.csv links; ln -s ../data reference"
"""
MODULES = """
    import sys
    sys.path.insert(0, "../first")
    sys.path.append("../last")
    import colorsys, wave
    workdir: "generated/demo"
    rule all:
        input: "block", "script"
    include: "../common/rules.smk"
"""
MODULE_FILES = {
    "../common/rules.smk": dedent("""
        import tables
        rule block:
            output: "block"
            run: Path(output[0]).write_text(f"{tables.X} {wave.X} {colorsys.ONE_SIXTH:.1}")
        rule script:
            output: "script"
            script: "scripts/late.py"
    """),
    "../common/tables.py": "import xlrd\nX = xlrd.__name__",
    "../common/scripts/late.py": dedent("""
        import csv, late_lib, only, twin, spread.part
        modules = late_lib, twin, spread.part, only, __import__("meth" + "od")
        open(snakemake.output[0], "w").write(" ".join(str(one.X) for one in modules))
    """),
    "../common/scripts/twin.py": "X = 'beside'",
    "../common/twin.py": "X = 'common'",
    "../common/late_lib/__init__.py": "X = 3",
    "../common/spread/part.py": "X = 4",
    "../common/method.py": "X = 'computed'",
    "../common/scripts/method.py": "X = 'default'",
    "../common/csv/patients.csv": "private",
    "../first/only.py": "X = 'lost with the change of folder'",
    "../common/scripts/only.py": "X = 5",
    "../first/wave.py": "X = 'own'",
    "../last/colorsys.py": "ONE_SIXTH = 6.0",
}
DECLARED = """
    rule joins:
        input: "results/copy", "../made/copy", "raw/a.csv"
        output: "joined"
        shell: "cat {input} > {output}; (cat ../data/b.csv || echo unseen) >> {output}"
    rule copies:
        input: "../data/a.csv"
        output: "results/copy", "../made/copy"
        shell: "cp {input} {output[0]}; cp {input} {output[1]}.part; mv {output[1]}.part {output[1]}"
"""
FILES = {"../data/a.csv": "a\n", "../data/a.meta": "meta\n", "../data/b.csv": "b\n", "../tables/t": ""}


def test_outside_files_are_as_in_a_local_run(tmp_path):
    require_jail()
    top = tmp_path / "top"
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(top / "study", OUTSIDE, FILES)
        (top / "disk").mkdir()
        (top / "study/results").mkdir()
        options = "--noria-files=../data,../tables,../results,../../disk", "--config", f"far={top}/disk/run"
        done = snakemake(folder, "joins", "fails", *words, "--keep-going", *options)
        assert (top / "disk/run/joined.txt").exists(), done.stdout
        for own in "cache", "state", "project":
            shutil.rmtree(top / "study" / own, ignore_errors=True)
        trees.append(tree_of(top))
        shutil.rmtree(top)
    assert trees[1] == trees[0]
    assert "| the reason" in done.stdout


def test_declared_outside_paths_need_no_option_and_their_neighbours_stay_unseen(tmp_path):
    require_jail()
    folder = project_with(tmp_path, DECLARED, FILES | {"../scratch/old": ""})
    (folder / "results").symlink_to(tmp_path / "scratch")
    (folder / "raw").symlink_to("../data")
    done = snakemake(folder, *IN_JAIL)
    assert "data/b.csv', which lies outside the project: name it in --noria-files" in done.stdout
    assert ("--noria-allow FileNotSent" in done.stdout, (folder / "joined").exists()) == (True, False)
    done = snakemake(folder, *IN_JAIL, "--noria-allow=FileNotSent")
    assert done.returncode == 0, done.stdout
    assert (folder / "joined").read_text() == "a\na\na\nunseen\n"
    assert (tmp_path / "scratch/copy").read_text() == "a\n"


def test_folders_of_links_to_raw_data_travel_both_ways(tmp_path):
    require_jail()
    trees = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(tmp_path, LINKS, FILES | {"../raw/a.fq": "read\n", "fastq/plain": ""})
        (folder / "fastq/a.fq").symlink_to(tmp_path / "raw/a.fq")
        (folder / "fastq/loop").symlink_to(".")
        done = snakemake(folder, *words)
        assert done.returncode == 0, done.stdout
        trees.append(tree_of(folder))
        shutil.rmtree(folder)
    assert trees[1] == trees[0]


def test_modules_come_from_the_folders_that_snakefiles_have_added(tmp_path):
    require_jail()
    results = []
    for words in ["--cores", "1"], IN_JAIL:
        folder = project_with(tmp_path, MODULES, MODULE_FILES)
        done = snakemake(folder, *words)
        assert done.returncode == 0, done.stdout
        results.append([(folder / "generated/demo" / name).read_text() for name in ("block", "script")])
        shutil.rmtree(folder)
    assert results == [["xlrd own 0.2", "3 common 4 5 computed"]] * 2
