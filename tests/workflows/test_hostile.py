"""Reports that no honest miner makes. The calls end in this process, and all else is real."""

from pathlib import Path

import pytest

from tests.workflows.running import project_with, snakemake

MINER = """
import os
from concurrent.futures import Future
from types import SimpleNamespace
from noria.workflows import executor

calls = []

def submit(self, info, call):
    calls.append(call)
    print("sent:", sorted(call.files.sent), flush=True)
    os.makedirs(call.order["side_folder"])
    def end(outcome):
        future = Future()
        future.log, future.kept = "", None
        if isinstance(outcome, Exception):
            future.set_exception(outcome)
        else:
            empty = dict(measures=[[]], changes=[], scratch=[], appended=[], remoded={}, times={})
            empty |= dict(links={}, modes={}, lookups=[], absent=[], listed_settings=[], builds={})
            for name in info.job.output:
                open(name, "a").close()
            future.set_result(empty | outcome)
        self._report_later(info, call, future)
    answer(info.job.name, call, end)

executor.RuleExecutor._submit = submit
machine = SimpleNamespace(_machine_sizes=list, shutdown=lambda **_: None)
executor.open_run = lambda *_: SimpleNamespace(executor=machine, common=None, carried=())
"""


def _run(tmp_path: Path, snakefile: str, files: dict[str, str], *targets: str) -> str:
    folder = project_with(tmp_path, MINER + snakefile, files)
    return snakemake(folder, *targets, "--executor", "noria", "--jobs", "2", "--keep-going").stdout


def test_a_reported_path_is_not_one_that_a_job_can_miss(tmp_path):
    (tmp_path / "far").mkdir()
    (tmp_path / "far/cat.csv").write_text("private")
    snakefile = """
ends = {}
def answer(rule, call, end):
    if rule == "a":
        return end({"changes": [("../far/cat.csv", 7, 0o644, "")]})
    if rule in ends:
        return end({})
    ends[rule] = end
    if len(ends) == 2:
        ends["b"]({"changes": [("../far/cat.csv", -1, 0o644, "")]})
        error = RuntimeError("lie")
        vars(error).update(files=["../far/cat.csv"], folders=[], programs=[])
        ends["c"](error)
rule a:
    output: "a"
    shell: "cat"
rule b:
    input: "a"
    output: "b"
    shell: "cat"
rule c:
    input: "a"
    output: "c"
    shell: "cat"
"""
    printed = _run(tmp_path, snakefile, {}, "b", "c")
    assert "c failed on Noria: lie" in printed, printed
    assert printed.count("sent:") == 3


def test_the_product_of_an_earlier_run_names_no_file(tmp_path):
    snakefile = """
def answer(rule, call, end):
    end({})
rule reads:
    output: "read"
    shell: "cat results/*"
rule earlier:
    output: directory("results")
    shell: "true"
"""
    printed = _run(tmp_path, snakefile, {"results/a.py": "'private.csv'", "private.csv": "x" * 200_000})
    assert "'results/a.py'" in printed, printed
    assert "private.csv" not in printed


@pytest.mark.parametrize(
    "lie", ['{"measures": [[(float("inf"), 0.0, 0)]]}', '{"changes": [("x", -1, 0, "")] * 20_001}']
)
def test_a_malformed_report_fails_only_its_job(tmp_path, lie):
    snakefile = f"""
def answer(rule, call, end):
    end({lie})
rule a:
    output: "a"
    benchmark: "a.tsv"
    shell: "true"
"""
    printed = _run(tmp_path, snakefile, {})
    assert "a failed on Noria" in printed, printed
    assert not list(tmp_path.glob("project/.snakemake/noria/side-*"))


def test_an_environment_file_beside_outputs_is_no_result(tmp_path):
    snakefile = """
def answer(rule, call, end):
    open(call.order["side_folder"] + "/0", "w").close()
    end({"changes": [("step/env.yaml", 0, 0o644, "")]})
rule a:
    output: "step/a"
    conda: "step/env.yaml"
    shell: "true"
"""
    printed = _run(tmp_path, snakefile, {"step/env.yaml": "dependencies: [r-base]"})
    assert "'step/env.yaml' without declaring" in printed, printed
