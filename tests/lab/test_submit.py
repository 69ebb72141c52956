"""A laptop submits a script to a group with a member behind a router, is cut off, and collects later."""

import json

import pytest

from tests.lab.group import FOLDER, allow_jails, start_founding
from tests.lab.machines import Machine, wait_for
from tests.lab.native_calls import calls
from tests.lab.scenario_lab import lab as lab
from tests.lab.submitting import in_project
from tests.lab.wiring import Lab, Router
from tests.native.jails import require_jail

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1_200)]
SCRIPT = """
import json, socket, subprocess, sys, time
from pathlib import Path
from noria import Executor, NativeExecutor, Pool

offset = int(Path("offset.txt").read_text())

def score(number):
    time.sleep(1)
    return number * number + offset

def double(number):
    return 2 * number

found = {}
with NativeExecutor(resume="sweep", time_limit="2m", memory="256 MiB") as executor:
    found["scores"] = list(executor.map(score, range(8), chunksize=1))
    for name in "hub", "home":
        found[name] = executor.options(miners=[name]).submit(double, max(found["scores"])).result()
with Pool(2) as pool:
    found["pool"] = pool.map(double, [1, 2])
with Executor() as executor:
    found["verified"] = executor.submit(double, 21).result()
run = "noria job run --native --output-dir out -- touch made".split()
subprocess.run(run, check=True)
found["command"] = [file.name for file in Path("out").rglob("made")]
with socket.socket() as link:
    found["reaches the listener"] = link.connect_ex(("127.0.0.1", int(sys.argv[1]))) == 0
Path("results").mkdir()
Path("results/found.json").write_text(json.dumps(found))
"""
EXPECTED = {
    "scores": [number * number + 100 for number in range(8)],
    "hub": 298,
    "home": 298,
    "pool": [2, 4],
    "verified": 42,
    "command": ["made"],
    "reaches the listener": False,
}


def scripts_log(host: Machine) -> str:
    return "".join(file.read_text() for file in (host.home / FOLDER).glob("**/drivers/*/*/kept/log"))


@pytest.mark.parametrize("host_name", ["hub", "home"])
def test_a_script_uses_the_whole_group_while_its_laptop_is_cut_off(lab: Lab, host_name: str) -> None:
    require_jail()
    # No hole can be punched through this router, so all that reaches the home passes the hub.
    members = {"hub": lab.add("hub", "10.77.0.11"), "home": lab.add_home("home", Router.NEW_PORT)}
    host = members[host_name]
    laptop = lab.add("laptop", "10.77.0.20")
    allow_jails([*members.values(), laptop])
    line, commands = start_founding(list(members.values()), "--native --native-scripts 1")
    for command in commands:
        command.finish()
    wait_for("the home's relay", lambda: members["home"].ask("noria_status")["reachability"]["relays"], 1)
    laptop.noria(f"network use {line}").finish()
    project = laptop.home / "project"
    project.mkdir()
    (project / "steps.py").write_text(SCRIPT)
    (project / "offset.txt").write_text("100")

    with host.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        words = f"job submit --on {host_name} --time-limit 1h steps.py {listener.getsockname()[1]}"
        assert "You can leave" in in_project(laptop, words).finish()
        with lab.unplugged(laptop):
            assert "has ended" not in scripts_log(host)
            try:
                ends = "has ended", "cannot start"
                wait_for("the script's end", lambda: any(end in scripts_log(host) for end in ends), 1, 600)
            finally:
                print(scripts_log(host))
    assert "exit code 0" in scripts_log(host)
    assert all(calls(member, "ended") for member in members.values())
    assert not (project / "results").exists()

    (project / "offset.txt").write_text("an edit since then")
    in_project(laptop, "job collect 1").finish()
    assert json.loads((project / "results/found.json").read_text()) == EXPECTED
    assert (project / "offset.txt").read_text() == "an edit since then"
