"""Every page, on a real node with a job, a feed and a child chain."""

import json
import re
from unittest.mock import Mock

import pytest
from PIL import Image

from noria.childchain.hub.calls import create_call
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import CHAIN_HUB
from noria.market.messages import JobActivity, MachineActivity, NativeUse, UnitTally, WaitGroup
from noria.node.devnet.creation import NetworkPlan
from noria.operate.network.group.activity import machine_row
from tests.node.networks import QUICK
from tests.pages.browser import LOADED
from tests.pages.journals import waiting_job
from tests.pages.scene import DEFUSED, HOSTILE, assert_accessible, running_scene
from tests.work.modules import ECHO

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
TERMS_TICKS = 5
"""The page keeps a miner's terms for so many ticks."""


@pytest.fixture(scope="module")
def scene(browser, tmp_path_factory):
    folder = tmp_path_factory.mktemp("scene")
    program, picture, drawing = folder / "echo.wasm", folder / "a.png", folder / "b.svg"
    program.write_bytes(ECHO)
    Image.new("RGB", (7, 5)).save(picture)
    drawing.write_text('<svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>')
    with running_scene(folder, NetworkPlan(nodes=1, units=1, workers=1, parameters=QUICK)) as scene:
        files = ("--input", picture, "--input", drawing, "--output-dir", folder / "out")
        scene.run("job", "run", program, *files, "--replicas", "1", "--miners", "1", "--budget", "3 NOR")
        scene.run("oracle", "feed", "<b>ETH</b>", "--signer", "me")
        scene.run("oracle", "post", "<b>ETH</b>", "2400.5")
        scene.send(CHAIN_HUB, create_call(), LOCAL_HUB.bond_min_wei)
        waiting_job(folder / "jobs.sqlite", 250)
        yield scene


def wei(tab, name):
    """Return the exact amount behind a rounded figure."""
    term = f"[...document.querySelectorAll('dt')].find(each => each.textContent === {name!r})"
    return int(tab.run(f"{term}.nextSibling.querySelector('[title]').title").split()[0].replace(",", ""))


def edit(tab, method, part="result", **fields):
    tab.run(f"tap.edits.{method} = (result, message) => Object.assign({part} ?? {{}}, {json.dumps(fields)})")


def tick(tab, count=1):
    """Advance the page's clock, which by itself ticks only every two seconds."""
    tab.run("document.dispatchEvent(new Event('visibilitychange'));" * count)


def check_chain(tab, scene):
    tab.open(scene.node)
    tab.sees("1 of 1 miner active")
    assert wei(tab, "Floor price") == QUICK.floor_min_wei
    loaded = tab.run("performance.getEntries().filter(e => e.decodedBodySize).map(e => e.toJSON())")
    assert all(each["name"].startswith(scene.node) for each in loaded)
    assert 10_000 < sum(each["decodedBodySize"] for each in loaded) < 100_000

    assert scene.call("noria_overview")["unreachable"] == []
    edit(tab, "noria_overview", unreachable=["0x" + "ab" * 20])
    tab.sees("The node has no connection to miner 0xababab…abab")
    assert "All is well" not in tab.text()
    tab.run("delete tap.edits.noria_overview")

    number = scene.certified_block()
    certificate = scene.call("noria_getCertificate", hex(number))
    receipt = certificate["certificate"]["receipt"]
    tab.search(certificate["root"])
    tab.sees("Earned by running pathtracer")
    facts = tab.facts()
    assert (facts["Unit"], facts["Output"]) == (receipt["unit"], receipt["output"])
    assert facts["Fuel"].startswith(f"{receipt['fuel']:,} of")
    assert facts["Run it again"].startswith(f"noria chain verify --block {number} ")
    assert facts["Batch"] == certificate["batch"]["root"]

    batch = {"job": "1", "k": 3, "root": "0x" + "ab" * 32}
    tab.open(scene.node)
    edit(tab, "noria_getCertificate", certificate=None, batch=batch, earnedBy="batch", state="paid")
    tab.search(certificate["root"])
    tab.sees("Earned by work in job 1")
    tab.sees("paid work that nodes cannot repeat")
    assert (tab.facts()["Assignment"], tab.facts()["Batch"]) == ("3", batch["root"])
    edit(tab, "noria_getCertificate", certificate=None, batch=batch | {"job": "0"}, state="paid")
    tick(tab)
    tab.sees("Earned by hosting applications")


def check_market(tab, scene):
    job = scene.call("noria_job", 1)
    tab.open(f"{scene.node}#/jobs")
    assert [(row["Job"], row["Miners"]) for row in tab.table("Jobs on the chain")] == [("job 1", "1")]
    edit(tab, "noria_job", committed_wei=str(2**53 + 1))  # These units are too cheap to be committed.
    tab.open(f"{scene.node}#/job/1")
    assert (wei(tab, "Budget"), wei(tab, "Committed")) == (3 * 10**18, 2**53 + 1)
    for head, sentence in ((8, "limited time to commit"), (9, "waits for its refund")):
        edit(tab, "noria_job", state="closing", head_block=head, refund_block=9)
        tick(tab)
        tab.sees(sentence)
    for path in (f"block/{job['opened_block']}", f"address/{job['requester']}"):
        tab.open(f"{scene.node}#/{path}")
        tab.sees("opened job 1 with 3 NOR")
    tab.open(f"{scene.web}#/address/{job['requester']}")
    [opening] = [row for row in tab.table("Transactions") if row["Value"] == "3 NOR"]
    tab.choose(opening["Hash"])
    tab.sees("opened job 1 with 3 NOR")
    tab.sees("open_directed of JobMarket")
    assert any(name.endswith("share") and value.endswith(" NOR") for name, value in tab.facts().items())
    for final, sentence in (("0x0", "not final yet"), (hex(job["opened_block"]), "can no longer be undone")):
        edit(tab, "eth_getBlockByNumber", number=final)
        tick(tab)
        tab.sees(sentence)
    tab.run("delete tap.edits.eth_getBlockByNumber")
    tab.open(f"{scene.node}#/network")
    [miner] = tab.table("Miners by price")
    assert (miner["Bond"], miner["Price per core-hour"]) == ("4,000 NOR", "36 NOR")
    tab.open(f"{scene.node}#/miner")
    assert sum(int(day["Units"]) for day in tab.table("Earnings by day")) == 2
    assert tab.facts()["Cores"] == str(scene.call("noria_machine")["cores"])
    tab.search("job 9")
    tab.sees("Job 9 does not exist.")


def check_feeds_and_children(tab, scene):
    tab.open(f"{scene.node}#/feeds")
    [feed] = tab.table("Feeds of the oracle")
    assert (feed["Title"], feed["Value"], feed["Signers"]) == ("<b>ETH</b>", "2,400.5", "1 of 1 named")
    tab.choose(feed["Feed"])
    tab.sees("Latest reports")
    signer = scene.call("noria_job", 1)["requester"].lower()
    assert tab.table("Latest reports")[0]["Signers"] == f"{signer[:8]}…{signer[-4:]}"
    tab.open(f"{scene.node}#/child/1")
    assert wei(tab, "Bond") == LOCAL_HUB.bond_min_wei
    challenge = {"batch": 1, "index": 0, "challenger": signer, "depositWei": "1", "answerBy": 1}
    for overdue, sentence in ((False, "must answer 1 challenge"), (True, "not answered a challenge in time")):
        edit(tab, "noria_getChild", openChallenges=1, challenges=[challenge | {"overdue": overdue}])
        tick(tab)
        tab.sees(sentence)
    edit(tab, "noria_getChild", operator=None, kept=True)
    tick(tab)
    tab.sees("Keepers hold this child's data")
    tab.sees(f"noria child leave 1 --node '{scene.node}'")


def check_a_childs_header(tab, scene):
    edit(tab, "noria_server", kind="child", name="shop")
    tab.run(
        "tap.edits.noria_child = (_, message) => Object.assign(message, {error: null, result: {child: 3}})"
    )
    tab.run("""Promise.all([import('./data.js'), import('/menu.js')]).then(([data, menu]) => {
        data.forget();
        return menu.loadMenu();
    })""")
    assert tab.text("#chain") == "child chain 3: shop"
    tab.run("delete tap.edits.noria_server")


def check_averages_and_missed_votes(tab, scene):
    amounts = {
        "paidWei": "0",
        "gasWei": "1",
        "lostWei": "2",
        "rewardWei": "13",
        "fuel": "1",
        "units": 1,
        "blocks": 1,
    }
    days = [
        {"day": f"2030-01-0{n}", "earnedWei": str(each), **amounts}
        for n, each in enumerate((1, 90, 290, 7), 1)
    ]
    edit(tab, "noria_earningsByDay", days=days)
    edit(tab, "noria_minerTerms", missedVotes=2)
    tab.open(f"{scene.node}#/miner")
    assert [wei(tab, name) for name in ("Today", "Daily average", "Last 4 days")] == [17, 200, 428]
    assert "missed" not in tab.text()
    edit(tab, "noria_minerTerms", missedVotes=3)
    tick(tab, TERMS_TICKS)
    tab.until("document.querySelector('main').innerText.includes('missed 3 votes in a row')")
    edit(tab, "noria_minerTerms", missedVotes=0)
    tick(tab, TERMS_TICKS)
    tab.sees("The miner votes again.")


def check_a_slashed_founder(tab, scene):
    standing = {"state": "slashed", "fault": True, "summary": "this miner was slashed", "nextStep": "stop it"}
    edit(tab, "noria_status", "result.miner.standing", **standing)
    edit(tab, "noria_minerTerms", missedVotes=9, bondWei="0", jailed=True, standing=standing)
    edit(tab, "noria_earnings", jobs=[])
    for method in ("noria_machine", "noria_earningsByDay"):
        edit(tab, method, "message", error={"code": -32601, "message": "not public"})
    tab.open(f"{scene.node}#/jobs")
    tab.open(f"{scene.node}#/miner")
    assert "This miner was slashed: stop it." in tab.text("main .notice.bad")
    assert tab.facts()["State"] == "slashed"
    assert "Paid for jobs" in tab.facts()
    assert not any(advice in tab.text() for advice in ("clock", "Compare its price"))
    # A miner that has left has no terms, but still has money.
    edit(tab, "noria_minerTerms", "message", result=None)
    tick(tab, TERMS_TICKS)
    tab.until("!document.querySelector('main').innerText.includes('Blocks and votes')")
    assert {"Balance", "Address"} <= tab.facts().keys()
    edit(tab, "noria_status", rehearsal="demo is a rehearsal")
    tab.run("import('./data.js').then(data => data.forget())")
    tab.run("import('./menu.js').then(menu => menu.loadMenu())")
    assert "demo is a rehearsal" in tab.text("header")
    tab.run("tap.edits = {}")


def check_bad_answers(tab, scene):
    peer = {"peerId": "p" * 20, "agent": HOSTILE, "headSlot": None, "connectedSeconds": 1}
    edit(tab, "noria_peers", "message", result=[peer])
    edit(tab, "noria_miners", miners=5)
    tab.open(f"{scene.node}#/network")
    assert "unexpected answer" in tab.text()
    assert tab.table("Peers")[0]["Name"] == DEFUSED
    edit(tab, "noria_overview", historySeconds=20 * 86_400)
    edit(tab, "eth_getBlockByNumber", "message", error={"code": 4444, "message": "pruned"})
    tab.open(f"{scene.node}#/block/1")
    assert tab.text().count("The node keeps data for 20 days") == 1


def check_outputs(tab, scene):
    tab.open(f"{scene.web}#/jobs")
    tab.search("job 1")
    tab.sees("My job 1")
    tab.until(LOADED)
    assert tab.facts()["Units done"] == "2 of 2"
    assert "Core hours" not in tab.text()
    budget = tab.table("Latest payments")[-1]
    assert (budget["Payment"], budget["Amount"]) == ("budget", "3 NOR")
    assert wei(tab, "Spent") == int(scene.call("noria_job", 1)["committed_wei"])
    edit(tab, "jobs_show", spent_wei=str(2**53 + 1))
    tab.open(f"{scene.web}#/mine")
    tab.open(f"{scene.web}#/mine/1")
    assert wei(tab, "Spent") == 2**53 + 1
    assert sorted(row["Input"][-5:] for row in tab.table("Calls")) == ["a.png", "b.svg"]
    assert [(row["Results"], row["Failed"]) for row in tab.table("Timeline")] == [("2", "0")]
    # An SSH tunnel shows the server under another name.
    tab.open(f"{scene.web.replace('127.0.0.1', 'localhost')}#/mine/1")
    tab.run("window.left = document.querySelector('.part')")
    tab.send("Page.reload")
    tab.until(f"!window.left && {LOADED}")
    assert tab.run("[document.cookie, localStorage.length, sessionStorage.length]") == ["", 0, 0]
    picture, drawing = sorted(tab.table("Calls"), key=lambda row: row["Input"])
    tab.choose(picture["Call"])
    tab.until("document.querySelector('main img')?.naturalWidth === 7")
    tab.choose(drawing["Call"])
    tab.sees("it is not a PNG")
    assert tab.run("document.querySelectorAll('main img, main svg:not(.chart)').length") == 0


def check_calls(tab, scene):
    tab.display(390, "light")
    tab.open(f"{scene.web}#/mine/12")
    tab.sees("1 running, 3 failed, 247 done")
    rows = tab.table("Calls")
    assert [row["State"] for row in rows] == ["running"] + ["failed"] * 3 + ["done"] * 46
    assert rows[3] == {
        "Call": "line 250",
        "State": "failed",
        "Machine": "0x020202…0202",
        "Time": "1.50 s",
        "Memory": "12 MiB",
        "Exit status": "exit code 3",
        "Input": DEFUSED.replace("\ufffd", "?"),
    }
    tab.choose("line 251")
    tab.sees("noria job cancel 12 --line 251@251")
    tab.choose("line 250")
    tab.sees("the end")
    assert tab.text(".log") == "blue\n" + HOSTILE.replace("\u202e", "\\u202e") * 300 + "the end"
    assert "noria job cancel 12 --line" not in tab.text()
    assert tab.run("document.querySelectorAll('main img').length") == 0
    texts = "[...document.querySelectorAll('td, td *, pre')].filter(each => !each.closest('svg'))"
    assert tab.run(f"Math.max(...{texts}.map(each => each.getBoundingClientRect().right))") <= 390
    tab.display(1200, "light")
    tab.choose("Next page")
    tab.sees("Previous page")
    assert tab.table("Calls")[0]["Call"] == "line 47"
    tab.run("document.querySelector('main input').focus()")
    tab.send("Input.insertText", text="line 200")
    tab.sees("line 200")
    assert [row["Input"] for row in tab.table("Calls")] == ["fit(200)"]
    tab.open(f"{scene.web}#/mine")


def check_a_waiting_job(tab, scene):
    tab.open(f"{scene.web}#/mine/12")
    assert "yet to read its miners" in tab.text(".part")
    assert tab.facts()["Title"] == DEFUSED
    tab.sees("a run on this machine contradicts")
    tab.sees(f"[{DEFUSED}] epoch 1")
    tab.sees(f"[{DEFUSED}] {DEFUSED}")
    raised, failed = tab.table("Failures")
    assert (raised["Units"], raised["Failure"]) == ("2", f"{DEFUSED}: bad 100")
    assert (raised["Raised in"], failed["Failure"], failed["First input"]) == (
        "fit.py, line 7",
        "failed",
        DEFUSED,
    )
    assert [(row["Results"], row["Failed"]) for row in tab.table("Timeline")] == [("250", "3")]
    assert sum(int(row["Units done"]) for row in tab.table("Throughput")) == 250
    tab.sees("0.99 units per second on average")  # 250 units in 63 steps of 4 s.
    tab.sees("a miner's verified results")

    tab.open(f"{scene.web}#/mine")
    late = [0] * 37 + [2]
    summary = scene.call("jobs_show", 2)["summary"] | {"step_seconds": 0.5, "done": late}
    summary["lanes"] = [summary["lanes"][0] | {"results": late, "failed": [0] * 38}]
    edit(tab, "jobs_show", summary=summary, native="native results are not verified")
    tab.open(f"{scene.web}#/mine/entry/2")
    tab.sees("0.11 units per second on average")
    tab.sees("a miner's results in 0.5 s")
    assert [row["Per second"] for row in tab.table("Timeline")] == ["0.11"]

    tab.open(f"{scene.web}#/mine")
    edit(tab, "jobs_show", summary=None)
    tab.open(f"{scene.web}#/mine/12")
    assert (len(tab.table("Calls")), "Timeline" in tab.text()) == (50, False)

    tab.open(f"{scene.web}#/mine")
    tab.sees("on another chain")
    assert ["another" in row["State"] for row in tab.table("Jobs from this machine")] == [True, False]
    assert [row["Failed"] for row in tab.table("Jobs from this machine")] == ["3", "0"]
    waiting_job(scene.user.home / "jobs.sqlite", 1)
    tick(tab)
    tab.sees("Show 1 new job")
    assert len(tab.table("Jobs from this machine")) == 2
    tab.choose("Show 1 new job")
    tab.until("document.querySelectorAll('tbody tr').length === 3")


def check_a_group_on_a_laptop(tab, scene):
    waits = (WaitGroup("memory", 1, 36_000), WaitGroup("cores", 1, None, 72_000))
    job = JobActivity(1, bytes(20), True, UnitTally(), UnitTally(2, 2, 5), waits)
    answer = MachineActivity(
        HOSTILE, 4, "", 0, [job], [], labels=("big",), native=NativeUse(2**33, 2**29, 0, 0)
    )
    row = machine_row(bytes(20), answer, Mock(people={}, machine=lambda _: HOSTILE)) | {"shown_name": HOSTILE}
    tab.open(f"{scene.web}#/network")
    tab.sees("This node")
    tab.sees("My miner")
    edit(tab, "noria_parameters", isGroup=True)
    edit(tab, "noria_server", borrowed=True)
    edit(tab, "group_activity", "message", result=[row])
    for path in ("", "network"):
        tab.open(f"{scene.web}#/{path}")
        assert tab.text("h2") == "Machines"
    (machine,) = tab.table("Machines")
    assert (machine["Machine"], machine["Memory in use"], machine["Labels"]) == (
        DEFUSED,
        "0.5 of 8 GiB",
        "big",
    )
    promised, bounded = tab.table("Who runs what")[0]["Why they wait"].split("1 for free cores")
    assert re.fullmatch("1 for free memorylatest start: .*, in 10 h[^,]*", promised)
    assert re.fullmatch("latest start: .*, in 20 h.*, unless new work comes first", bounded)
    tab.run("import('./menu.js').then((menu) => menu.loadMenu())")
    assert "This node" not in tab.text()
    assert "My miner" not in tab.text("nav")
    place = {"price_wei": "1000", "committed_wei": str(90 * 10**15)}
    edit(tab, "noria_job", "result.places[0]", **place)
    edit(tab, "jobs_show", core_hours=2.5)
    for path in ("job/1", "mine/1"):
        tab.open(f"{scene.web}#/{path}")
        names = list(tab.facts())
        assert tab.facts()["Core hours"] == "2.5"
        assert names.index("Core hours") < names.index("Spent" if "mine" in path else "Budget")
    edit(tab, "group_find", "message", result=["0x" + "ab" * 20])
    tab.search("Ada Lovelace")
    tab.sees("0x" + "ab" * 20)
    tab.run("tap.edits = {}")


def test_the_pages_show_the_data_of_the_node_and_the_journal(tab, scene):
    """One test, so that pytest's workers do not each start a network."""
    check_chain(tab, scene)
    check_market(tab, scene)
    check_feeds_and_children(tab, scene)
    check_a_childs_header(tab, scene)
    check_averages_and_missed_votes(tab, scene)
    check_a_slashed_founder(tab, scene)
    check_bad_answers(tab, scene)
    check_outputs(tab, scene)
    check_calls(tab, scene)
    check_a_waiting_job(tab, scene)
    check_a_group_on_a_laptop(tab, scene)


@pytest.mark.soak
def test_every_page_is_accessible_in_light_and_dark_and_at_320_pixels(axe, tab, scene):
    for path in scene.paths():
        assert_accessible(tab, f"{scene.web}#/{path}", axe)
