"""Rules without a conda file get the software that they have on the user's machine, or the remedy."""

import ast
import hashlib
import json
import re
import subprocess
import textwrap
from pathlib import Path

import pytest
import snakemake.api as _api  # noqa: F401 - Snakemake allows its imports only in this order

from noria.jail.protocol.calls import Call
from noria.market.requester.errors import NotFunded
from noria.native.matchmaking.software import SoftwareSurvey, first_question
from noria.operate.submitted.project import rule_environments
from noria.primitives.types import Address
from noria.workflows.results import reason_of
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, PATH, project_with, snakemake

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
    rule script:
        output: "script"
        script: "starts.py"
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
    folder = project_with(tmp_path, TOOLS, {"starts.py": "import os\nos.system('tool > script')"})
    prefix = tmp_path / "activated"
    (prefix / "bin").mkdir(parents=True)
    for name in ("tool", "python"):
        (prefix / "bin" / name).touch(0o755)
    variables = {"PATH": f"{prefix}/bin:{PATH}"}
    with Channel(tmp_path) as channel:
        _environment_with_tool(prefix, channel)
        words = ["made", "module", "script", "plain", *IN_JAIL]
        done = snakemake(folder, *words, NORIA_CONDA_CHANNELS=channel.option, **variables)
    assert done.returncode == 0, done.stdout
    assert [(folder / name).read_text() for name in ("made", "script", "plain")] == ["tool 1.0\n"] * 2 + [""]
    assert (folder / "module.log").read_text().endswith("/tool\n")
    assert done.stdout.count(f"with the packages of {prefix}") == 1


@pytest.mark.parametrize("programs", [["tool"], pytest.param(["tool", "python"], marks=pytest.mark.long)])
def test_snakemakes_python_keeps_its_packages_beside_a_later_environment(tmp_path, programs):
    require_jail()
    rule = """
        rule both:
            output: "both"
            shell: "(tool; python -c 'import iniconfig'; echo ${{PYTHONPATH:+set}}) > {output}"
    """
    files = {f"bin/{name}": f"#!/bin/sh\necho {name} of conda\n" for name in programs}
    folder = project_with(tmp_path, rule, {f"../base/{name}": text for name, text in files.items()})
    for name in files:
        (tmp_path / "base" / name).chmod(0o755)
    with Channel(tmp_path) as channel:
        _environment_with_tool(tmp_path / "base", channel, files)
        variables = {"PATH": f"{PATH}:{tmp_path}/base/bin", "NORIA_CONDA_CHANNELS": channel.option}
        done = snakemake(folder, *IN_JAIL, **variables)
    assert done.returncode == 0, done.stdout
    assert (folder / "both").read_text() == "tool of conda\n" + ("\n" if "python" in programs else "set\n")


def _environment_with_tool(prefix: Path, channel: Channel, content=None, **more) -> None:
    (prefix / "conda-meta").mkdir(parents=True)
    path, _, sha256 = channel.add("tool", "1.0", files=content).removeprefix("tiny").partition("#")
    channel.add("tool", "2.0")
    record = {"url": channel.url + path, "sha256": sha256} | more
    (prefix / "conda-meta/tool.json").write_text(json.dumps(record))


def test_jobs_get_the_r_packages_that_conda_has_not_installed(tmp_path):
    require_jail()
    own = "../env/lib/R/library"
    files = {
        "../env/bin/Rscript": f"#!/bin/sh\necho {tmp_path}/personal; echo {tmp_path}/env/lib/R/library",
        "../personal/hidden/DESCRIPTION": "personal\n",
        f"{own}/hidden/DESCRIPTION": "conda",
        f"{own}/kept/DESCRIPTION": "conda",
        f"{own}/updated/DESCRIPTION": "updated\n",
        f"{own}/updated/R/code": "code\n",
    }
    rule = 'rule a:\n    output: "a"\n    shell: "(cd $R_LIBS_SITE; ls; cat */DESCRIPTION */R/*) > a"'
    folder = project_with(tmp_path, rule, files)
    (tmp_path / "env/bin/Rscript").chmod(0o755)
    paths = [{"sha256_in_prefix": hashlib.sha256(b"conda").hexdigest()}]
    with Channel(tmp_path) as channel:
        _environment_with_tool(tmp_path / "env", channel, paths_data={"paths": paths})
        done = snakemake(folder, *IN_JAIL, "--noria-conda", "../env", NORIA_CONDA_CHANNELS=channel.option)
    assert "no index gives miners your hidden, updated," in done.stdout, done.stdout
    assert (folder / "a").read_text().split() == ["hidden", "updated", "personal", "updated", "code"]


def test_all_rules_get_the_environment_from_which_snakemake_runs_or_a_warning(tmp_path):
    require_jail()
    prefix = tmp_path / "launching"
    launch = (
        f"\n    from noria.workflows import opening\n    opening.launching_prefix = lambda: Path('{prefix}')"
    )
    folder = project_with(tmp_path, launch + TOOLS)
    with Channel(tmp_path) as channel:
        _environment_with_tool(prefix, channel)
        done = snakemake(folder, "plain", *IN_JAIL)
        assert "whose results can differ from those in" in done.stdout
        assert (folder / "plain").read_text() == ""
        done = snakemake(folder, "made", "plain", "-F", *IN_JAIL, NORIA_CONDA_CHANNELS=channel.option)
    assert "runs again" not in done.stdout
    assert [(folder / name).read_text() for name in ("made", "plain")] == ["tool 1.0\n", "/packages/conda\n"]


def test_only_an_answer_of_all_miners_refuses_an_environment():
    call = Call(1, 1 << 30, 1, b"", conda=("tiny/noarch/a.conda#" + "0" * 64,))
    survey = SoftwareSurvey()
    refusals = [survey.is_refused(call)]
    for number, answer in enumerate([False, True]):
        survey.of(Address(bytes([number]) * 20))[first_question(call)] = answer
        refusals.append(survey.is_refused(call))
    assert refusals == [False, True, False]


def test_a_rule_may_give_its_environment_by_name_or_folder(tmp_path):
    require_jail()
    rules = [("named", "own"), ("placed", "../envs/own"), ("absent", "no"), ("keyed", "keyed")]
    rules.append(("counts", "counts.yml"))
    rule = 'rule {0}:\n    output: "{0}"\n    conda: "{1}"\n    shell: "tool > {{output}}"\n'
    info = json.dumps({"root_prefix": "/", "envs_dirs": [str(tmp_path / "envs")], "conda_version": "25.1.0"})
    files = {"../bin/conda": f"#!/bin/sh\necho '{info}'\n"}
    state = {"OLD": "***unset***", "KEY": "hidden", "SAME": "1", "OTHER": "2"}
    files["../envs/keyed/conda-meta/state"] = json.dumps({"env_vars": state})
    files["counts.yml"] = (
        "{channels: [tiny], dependencies: [tool], variables: {MC_CORES: 1, OMP_NUM_THREADS: 3}}"
    )
    text = "".join(rule.format(*one) for one in rules[:-1])
    text += rule.format(*rules[-1]).replace("tool", "printenv MC_CORES OMP_NUM_THREADS")
    folder = project_with(tmp_path, text, files)
    (tmp_path / "bin/conda").chmod(0o755)
    with Channel(tmp_path) as channel:
        _environment_with_tool(tmp_path / "envs/own", channel)
        variables = {"PATH": f"{tmp_path}/bin:{PATH}", "NORIA_CONDA_CHANNELS": channel.option}
        variables |= {"KEY": "hidden", "SAME": "1", "OTHER": "3"}
        options = "--sdm", "conda", "--keep-going", "--envvars", "SAME", "OTHER"
        done = snakemake(folder, *dict(rules), *IN_JAIL, *options, **variables)
    assert "this machine has no conda environment 'no'" in done.stdout, done.stdout
    assert "envs/keyed sets KEY, OTHER, which jobs do not get" in done.stdout
    assert (folder / "counts").read_text() == "1\n3\n"
    assert [(folder / name).read_text() for name in ("named", "placed")] == ["tool 1.0\n"] * 2


def test_jobs_get_optional_dependencies_and_the_imports_of_all_tracked_code(tmp_path):
    folder = project_with(tmp_path, PYTHON, {"count.py": "import rich\n", "lib/far.py": "import iniconfig\n"})
    subprocess.run("git init -q && git add .", shell=True, cwd=folder, check=True, timeout=60)
    packages = re.search("miners get (.*)", snakemake(folder, "hides", *IN_JAIL).stdout)[1]
    # Markdown-it, which rich needs, uses PyYAML only in an extra.
    assert {"rich", "iniconfig", "pyyaml"} <= set(ast.literal_eval(packages))


def test_one_file_serves_all_rules_and_its_lock_is_named(tmp_path):
    require_jail()
    recipe = "{channels: [tiny], dependencies: [tool], variables: {MC_CORES: 5, OMP_NUM_THREADS: 3}}"
    counts = 'rule counts:\n    output: "counts"\n    shell: "printenv MC_CORES OMP_NUM_THREADS > counts"\n'
    folder = project_with(tmp_path, textwrap.dedent(TOOLS) + counts, {"all.yml": recipe})
    with Channel(tmp_path) as channel:
        channel.add("tool", "2.0")
        words = ["made", "plain", "counts", *IN_JAIL, "--noria-conda", "all.yml"]
        done = snakemake(folder, *words, NORIA_CONDA_CHANNELS=channel.option)
    assert done.returncode == 0, done.stdout
    assert (folder / "made").read_text() == "tool 2.0\n"
    assert (folder / "counts").read_text() == "5\n1\n"
    assert done.stdout.count("jobs get the versions in all.yml.linux-") == 1


def test_a_lack_of_money_names_the_option():
    assert "--noria-budget" in reason_of(NotFunded("use a smaller budget"))


@pytest.mark.parametrize("option", [["--noria-conda", "./all.yml"], ["--noria-conda=all.yml"]])
def test_a_submitted_workflow_locks_the_common_file(option):
    code = {"Snakefile": b'rule a:\n    conda: "own.yml"\n', "own.yml": b"", "all.yml": b""}
    assert rule_environments(["snakemake", *option], code) == ["all.yml"]
