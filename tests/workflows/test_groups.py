"""The directive ``group:`` has no effect, as in a local run."""

from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, project_with, snakemake

CYCLE = """
    rule last:
        input: "second", lambda wildcards, groupid: f"of-{groupid}"
        output: "last"
        group: "one"
        shell: "cat {input} > {output}"
    rule second:
        input: "of-local"
        output: "second"
        shell: "cp {input} {output}"
    rule first:
        output: "of-{id}"
        group: "one"
        shell: "echo {wildcards.id} > {output}"
"""


def test_a_group_with_a_cycle_runs_and_only_the_option_joins_rules(tmp_path):
    require_jail()
    folder = project_with(tmp_path, CYCLE)
    for words in [], ["--forceall", "--groups", "first=two", "second=two"]:
        done = snakemake(folder, *IN_JAIL, *words)
        assert done.returncode == 0, done.stdout
        assert (folder / "last").read_text() == "local\nlocal\n"
        assert ("Group job" in done.stdout) == bool(words)
