"""Four miners with enclaves: one lies and is killed during a job. Screenshots stay in the test's folder."""

import base64
import itertools
from dataclasses import replace

import pytest

from noria.childchain.hub.calls import challenge_call
from noria.childchain.messages import Batch
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import CHAIN_HUB
from noria.node.devnet import creation
from noria.node.devnet.founding import first_work
from noria.node.devnet.processes import kill_node, start_nodes
from noria.work.units.batches import build_batch
from tests.node.networks import PARAMETERS, wait_for
from tests.pages.scene import assert_accessible, background, running_scene

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1800)]
PLAN = creation.NetworkPlan(
    units=4, parameters=PARAMETERS, enclaves=True, hub=replace(LOCAL_HUB, window_seconds=600)
)
SCRIPT = """import os  # Each line then has a unit of its own.
def main(n):
    print('summing', n)
    return sum(i * i for i in range(40_000)) // (n - 3)
"""


def work_with_a_liar():
    """Return a `first_work` whose fourth miner claims false outputs."""
    calls = itertools.count(1)

    def work(*arguments):
        honest = first_work(*arguments)
        false = [replace(receipt, output_id=receipt.unit_id) for receipt in honest.batch.receipts]
        return replace(honest, batch=build_batch(false)) if next(calls) == 4 else honest

    return work


def photograph(tab, scene, name, height=800, width=1100, scheme="light"):
    tab.display(width, scheme, height)
    tab.run("document.activeElement.blur(); scrollTo(0, 0)")
    (scene.user.home / f"{name}.png").write_bytes(
        base64.b64decode(tab.send("Page.captureScreenshot")["data"])
    )


def refutation(tab, scene, axe):
    tab.open(scene.node)
    refuted = wait_for("a refuted block", lambda: scene.call("noria_overview")["refuted"], 600)[0]
    assert refuted["proposer"].lower() == scene.user.network.nodes[3].address.lower()
    tab.sees("Refuted blocks")
    assert_accessible(tab, f"{scene.node}#/block/{refuted['root']}", axe)
    assert "refuted" in tab.text(".part")
    photograph(tab, scene, "refuted")


def challenged_child(tab, scene):
    with background(
        "child", "start", "shop", "--port", "0", "--no-message-relayer", environment=scene.user.environment
    ):
        created = wait_for("the child", lambda: scene.call("noria_getChild", 1), 120)["createdBlock"]
        wait_for("its finality", lambda: scene.call("noria_overview")["finalHeight"] >= created, 300)
        scene.run("child", "deposit", "1", "5 NOR", "--no-wait")
        wait_for("a batch", lambda: scene.call("noria_getChild", 1)["batches"], 300)
    numbers = range(int(scene.call("eth_blockNumber"), 16), 0, -1)
    events = (event for number in numbers for event in scene.call("noria_events", hex(number)))
    values = next(event["args"]["batch"] for event in events if "batch" in event["args"]).values()
    batch = Batch(*(bytes.fromhex(each[2:]) if each.startswith("0x") else int(each) for each in values))
    scene.send(CHAIN_HUB, challenge_call(batch, 0), 10**19)
    tab.open(f"{scene.node}#/child/1")
    tab.sees("its bond.")
    assert tab.facts()["Users' money"] == "5 NOR"
    assert tab.table("Open challenges")[0]["Batch"] == str(batch.n)


def enclaves(tab, scene):
    wait_for("the enclaves", lambda: len(scene.call("noria_enclaves")["enclaves"]) >= 3, 900, pause=2)
    tab.open(f"{scene.node}#/enclaves")
    assert "nothing is secret here" in tab.text()
    assert {row["Kind"] for row in tab.table("Registered enclaves")} == {"SGX"}


def job_that_loses_a_miner(tab, scene):
    network, home = scene.user.network, scene.user.home
    (home / "squares.py").write_text(SCRIPT)
    (home / "numbers.jsonl").write_text("\n".join(map(str, range(600))))
    files = (home / "squares.py", "--map", home / "numbers.jsonl", "--output", home / "results.jsonl")
    with background("job", "run", *files, "--miners", "4", environment=scene.user.environment) as job:
        tab.open(f"{scene.web}#/mine/1")
        wait_for("results", lambda: scene.call("jobs_show", 1)["done"], 300)
        kill_node(network, network.nodes[3])
        tab.sees(f"Miner {network.nodes[3].address}")
        photograph(tab, scene, "job", 1000)
        tab.open(scene.node)
        tab.sees("has no connection to miner")
        photograph(tab, scene, "overview", 740)
        job.wait(300)
    tab.open(f"{scene.web}#/mine/1")
    assert tab.facts()["Units done"] == "600 of 600"
    assert tab.table("Calls")[0]["State"] == "failed"
    tab.open(f"{scene.node}#/network")
    tab.sees("missed")


def restart(tab, scene):
    network = scene.user.network
    tab.open(f"{scene.node}#/jobs")
    kill_node(network, network.nodes[0])
    tab.sees("trying again")
    tab.open(f"{scene.web}#/mine/1")
    assert (tab.facts()["Units done"], tab.facts()["Locked"]) == ("600 of 600", "unknown")
    tab.open(f"{scene.web}#/")
    start_nodes(network, network.nodes[:1])
    tab.sees("Latest blocks")
    tab.sees("Child chains")


def test_the_pages_explain_a_troubled_network(axe, tab, tmp_path, monkeypatch):
    monkeypatch.setattr(creation, "first_work", work_with_a_liar())
    with running_scene(tmp_path, PLAN) as scene:
        refutation(tab, scene, axe)
        scene.run("oracle", "feed", "ETH-USD", "--signer", "me")
        scene.run("oracle", "post", "ETH-USD", "2400.5")
        challenged_child(tab, scene)
        enclaves(tab, scene)
        job_that_loses_a_miner(tab, scene)
        for path in scene.paths():
            assert_accessible(tab, f"{scene.web}#/{path}", axe)
            photograph(tab, scene, "page-" + path[:7].replace("/", "-"), 1200)
            photograph(tab, scene, "phone-" + path[:7].replace("/", "-"), 900, 320, "dark")
        restart(tab, scene)
