"""A laptop maps a command over a group's native tier, as in docs/guide/native.md."""

import json
from pathlib import Path

import pytest

from noria.work.folders import cache_folder
from tests.client.runtime import python_runtime
from tests.lab.group import add_workstations, allow_jails, miner_of, start_founding
from tests.lab.machines import Machine, wait_for
from tests.lab.native_calls import calls
from tests.lab.wiring import Lab
from tests.native.jails import require_jail

LINES = range(1, 10)


@pytest.mark.early
@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_map_survives_a_killed_machine_and_its_fees_earn_a_block(tmp_path: Path) -> None:
    require_jail()
    python_runtime()
    with Lab(tmp_path, cache_folder()) as lab:
        *survivors, victim = founders = add_workstations(lab, 3)
        laptop = lab.add("laptop", "10.77.0.20")
        allow_jails(founders)
        line, commands = start_founding(founders, "--native")
        for command in commands:
            command.finish()
        laptop.noria(f"network use {line}").finish()

        (laptop.home / "lines.txt").write_text("".join(f"{number}\n" for number in LINES))
        (laptop.home / "square.sh").write_text('sleep 3; echo $(($1 * $1)) > "square-$1"; echo "$1"\n')
        job = laptop.noria(
            "job run --native --json --files square.sh --output-dir out --map lines.txt -- sh square.sh {}"
        )
        wait_for("a call on the victim", lambda: calls(victim, "started") > calls(victim, "ended"), 0.05)
        # The kernel sends SIGKILL to all of its processes.
        victim.close()

        rows = [json.loads(row) for row in job.finish().splitlines() if row.startswith('{"line"')]
        assert [(row["line"], row["output"]) for row in rows] == [(n, f"{n}\n") for n in LINES], str(job)
        files = {path.name: int(path.read_text()) for path in (laptop.home / "out").glob("square-*")}
        assert files == {f"square-{n}": n * n for n in LINES}
        assert calls(victim, "started") == calls(victim, "ended") + 1
        assert sum(calls(machine, "ended") for machine in founders) == len(LINES)

        def earnings(key: str) -> list[int]:
            return [int(machine.ask("noria_earnings", 1)["totals"][key]) for machine in survivors]

        cost = sum(int(row["cost_wei"]) for row in rows)
        wait_for("the payment of each line", lambda: sum(earnings("paidWei")) == cost)
        wait_for("credit for both survivors", lambda: all(earnings("creditedWeight")))
        block = wait_for("a block that the job has earned", lambda: earned_block(survivors[0]))
        assert block["proposer"] in map(miner_of, survivors)


def earned_block(machine: Machine) -> dict[str, object] | None:
    """Return the latest block's certificate if it names the group's first job."""
    block = machine.ask("noria_getCertificate", "latest")
    return block if block and block["batch"] and block["batch"]["job"] == "1" else None
