"""Rules without a conda file get the software that they have on the user's machine, or the remedy."""

import json
import os

import pytest
import snakemake.api as _  # noqa: F401 - Snakemake allows its imports only in this order

from noria.market.requester.errors import NotFunded
from noria.operate.submitted.snakefiles import rule_environments
from noria.workflows.results import reason_of
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

PYTHON = """
    from noria.workflows.software.packages import imported_packages
    onstart:
        print("miners get", imported_packages(workflow).installed)
    rule imports:
        input: script="count.py"
        output: "imports"
        shell: "python {input.script} > {output}"
    rule hides:
        output: "hides"
        log: "hides.log"
        shell: "python -c 'import absent_module' 2> {log}"
"""
TOOLS = """
    rule tool:
        output: "made"
        shell: "tool > {output}"
    rule module:
        output: "module"
        log: "module.log"
        shell: "command -v tool > {log} || (echo No module named x > {log}; false); tool > {output}"
    rule plain:
        output: "plain"
        shell: "printenv CONDA_PREFIX > {output} || true"
"""


def test_a_shell_rules_script_gets_its_imports_and_a_missing_module_names_the_option(tmp_path):
    require_jail()
    folder = project_with(tmp_path, PYTHON, {"count.py": "import iniconfig\nprint(iniconfig.__name__)\n"})
    done = snakemake(folder, "imports", "hides", *IN_JAIL, "--keep-going")
    assert (folder / "imports").exists(), done.stdout
    assert (folder / "imports").read_text() == "iniconfig\n"
    # This machine's jail sees all installed packages, but a miner's only these.
    assert "miners get ['iniconfig']" in done.stdout
    assert "name it in --noria-packages" in done.stdout


def test_only_a_rule_that_misses_a_program_gets_the_activated_environment(tmp_path):
    require_jail()
    folder = project_with(tmp_path, TOOLS)
    prefix = tmp_path / "activated"
    for name in ("bin", "conda-meta"):
        (prefix / name).mkdir(parents=True)
    for name in ("tool", "python"):
        (prefix / "bin" / name).touch(0o755)
    variables = {"CONDA_PREFIX": str(prefix), "PATH": f"{prefix}/bin:{os.environ['PATH']}"}
    with Channel(tmp_path) as channel:
        path, _, sha256 = channel.add("tool", "1.0").removeprefix("tiny").partition("#")
        channel.add("tool", "2.0")
        (prefix / "conda-meta/tool.json").write_text(
            json.dumps({"url": channel.url + path, "sha256": sha256})
        )
        words = ["made", "module", "plain", *IN_JAIL]
        done = snakemake(folder, *words, NORIA_CONDA_CHANNELS=channel.option, **variables)
    assert done.returncode == 0, done.stdout
    assert [(folder / name).read_text() for name in ("made", "plain")] == ["tool 1.0\n", ""]
    assert (folder / "module.log").read_text().endswith("/tool\n")
    assert done.stdout.count(f"with the packages of {prefix}") == 1


def test_one_file_serves_all_rules_and_its_lock_is_named(tmp_path):
    require_jail()
    folder = project_with(tmp_path, TOOLS, {"all.yml": "channels: [tiny]\ndependencies: [tool]\n"})
    with Channel(tmp_path) as channel:
        channel.add("tool", "2.0")
        words = ["made", "plain", *IN_JAIL, "--noria-conda", "all.yml"]
        done = snakemake(folder, *words, NORIA_CONDA_CHANNELS=channel.option)
    assert done.returncode == 0, done.stdout
    assert (folder / "made").read_text() == "tool 2.0\n"
    assert done.stdout.count("jobs get the versions in all.yml.linux-") == 1


def test_a_lack_of_money_names_the_option():
    assert "--noria-budget" in reason_of(NotFunded("use a smaller budget"))


@pytest.mark.parametrize("option", [["--noria-conda", "./all.yml"], ["--noria-conda=all.yml"]])
def test_a_submitted_workflow_locks_the_common_file(option):
    code = {"Snakefile": b'rule a:\n    conda: "own.yml"\n', "own.yml": b"", "all.yml": b""}
    assert rule_environments(["snakemake", *option], code) == ["all.yml"]
