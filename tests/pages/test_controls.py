"""Search, keyboard, live updates and reconnection, on a chain that moves only when the test says so."""

import json

import eth_abi
import pytest

from noria.node.devnet.creation import _free_ports
from noria.primitives.hashes import keccak256
from tests.cli.command import noria_dev, rpc
from tests.node.networks import wait_for
from tests.pages.scene import DEFUSED, HOSTILE, assert_accessible, noria_web

pytestmark = pytest.mark.long
TOP_ROW = "document.querySelector('tbody a')?.textContent"


@pytest.fixture(scope="module")
def dev(browser):
    with noria_dev() as process:
        rpc(process.url, "evm_mine", {"blocks": 30})
        yield f"{process.url}/"


def mine(url, blocks=1):
    rpc(url, "evm_mine", {"blocks": blocks})
    return int(rpc(url, "eth_blockNumber"), 16)


def send(url, **fields):
    sent = rpc(
        url, "eth_sendTransaction", {"from": rpc(url, "eth_accounts")[0], "gas": hex(200_000), **fields}
    )
    return wait_for("a receipt", lambda: rpc(url, "eth_getTransactionReceipt", sent), 60)


@pytest.mark.soak
def test_the_keyboard_reaches_a_block_and_updates_keep_focus_and_selection(tab, dev):
    head = mine(dev)
    tab.open(dev)
    assert [int(row["Block"]) for row in tab.table("Latest blocks")] == list(range(head, head - 20, -1))
    tab.press("Tab", "Enter", "Tab", "Tab")  # Skip to the content, the table, its first link.
    tab.run("getSelection().selectAllChildren(document.activeElement)")
    tab.until(f"{TOP_ROW} == {mine(dev, 2)}")
    assert tab.run("[document.activeElement.textContent, String(getSelection())]") == [str(head)] * 2
    tab.press("Enter")
    block_hash = rpc(dev, "eth_getBlockByNumber", hex(head), False)["hash"]
    tab.sees(block_hash)
    assert tab.run("[document.title, document.activeElement.tagName]") == [f"Block {head} · Noria", "MAIN"]
    tab.choose("Copy")
    assert tab.run("String(getSelection())") == block_hash


def test_a_paused_or_hidden_page_stands_still(tab, dev):
    head = mine(dev)
    tab.open(dev)
    tab.choose("Pause")
    mine(dev, 2)
    tab.sees("Resume (2 updates)")
    assert tab.run(TOP_ROW) == str(head)
    tab.press("Enter")
    tab.until(f"{TOP_ROW} == {head + 2}")
    # Call ids are consecutive, so two calls of the test reveal any call between them.
    calls_after_a_tick = """import('/rpc.js').then(async ({call}) => {
        Object.defineProperty(document, 'hidden', {value: HIDDEN, configurable: true});
        const probe = () => call('net_version');
        const idOf = () => [...tap.methods].findLast(([, method]) => method === 'net_version')[0];
        const first = probe();
        document.dispatchEvent(new Event('visibilitychange'));
        await Promise.all([first, probe()]);
        return tap.methods.get(idOf() - 1) !== 'net_version';
    })"""
    tab.until(f"{TOP_ROW} == {mine(dev)}")
    wait_for("a visible page asks", lambda: tab.run(calls_after_a_tick.replace("HIDDEN", "false")), 60)
    assert not tab.run(calls_after_a_tick.replace("HIDDEN", "true"))


def test_a_reorganisation_replaces_the_rows_from_the_fork_on(tab, dev):
    snapshot = rpc(dev, "evm_snapshot")
    forked = int(send(dev, to="0x" + "22" * 20)["blockNumber"], 16)
    mine(dev)
    tab.open(dev)
    assert tab.table("Latest blocks")[1]["Transactions"] == "1"
    tab.choose("Pause")
    rpc(dev, "evm_revert", snapshot)
    head = mine(dev, 3)
    tab.choose("Resume")
    tab.until(f"{TOP_ROW} == {head}")
    assert tab.table("Latest blocks")[head - forked]["Transactions"] == "0"


def test_search_finds_things_or_keeps_the_input(tab, dev):
    receipt = send(dev, to="0x" + "ab" * 20, value=hex(10**18 + 1))
    tab.open(f"{dev}#/block/nonsense")
    assert tab.text("h1") == "No such page"
    for query, message in {
        "99999": f"Block 99999 does not exist. The newest block is {int(receipt['blockNumber'], 16)}.",
        "0x" + "00" * 32: "knows nothing with this hash",
        "job 3": "does not offer this data",
        HOSTILE: "Enter a block's number",
    }.items():
        tab.search(query)
        tab.sees(message)
        assert tab.run("document.activeElement.value") == query
    for query, text in {
        " 7 ": "Block 7",
        receipt["transactionHash"]: "21,000 of 200,000",
        "AB" * 20: "1.000000000000000001 NOR",
        receipt["blockHash"]: "Parent",
        f"tx {receipt['transactionHash']}": "21,000 of 200,000",
    }.items():
        tab.search(query)
        tab.sees(text)


def test_a_revert_reason_needs_no_click_and_stays_text(tab, dev):
    reason = bytes.fromhex("08c379a0") + eth_abi.encode(["string"], [HOSTILE])
    reverts = f"0x60{len(reason):02x}600a5f3960{len(reason):02x}5ffd{reason.hex()}"
    tab.open(f"{dev}#/tx/{send(dev, data=reverts)['transactionHash']}")
    assert tab.facts()["Outcome"] == "failed"
    assert tab.text(".notice.bad:not(:empty)") == f"It failed: {DEFUSED}"


def test_a_public_node_shows_how_to_join_and_its_files_strings_stay_text(tab, dev):
    tab.open(dev)
    assert "Join this network" not in tab.text()
    totals = dict.fromkeys(("miners", "activeMiners", "jobs", "jobsCounted", "openJobs", "finalHeight"), 0)
    totals |= {"workWeight": "1", "grantWeight": "1", "floorPriceWei": "1", "problems": [], "refuted": []}
    root = "#0x" + "ab" * 32

    def show(url):
        result = json.dumps(totals | {"join": {"network": url + root, "contact": HOSTILE}})
        tab.send(
            "Page.addScriptToEvaluateOnNewDocument",
            source=f"tap.edits.noria_overview = (_, it) => {{ delete it.error; it.result = {result} }}",
        )
        tab.open(f"{dev}?{len(url)}")
        tab.sees("Weight by work")
        return tab.facts()

    shown = show("https://example.org/network.json")
    assert shown["Send jobs"] == f"noria network use https://example.org/network.json{root}"
    assert shown["Mine"] == f"noria mine --network https://example.org/network.json{root}"
    assert shown["Ask for coins"] == DEFUSED
    assert tab.run("document.querySelectorAll('main img, main a[href*=example]').length") == 0
    assert show("https://example.org/?a")["Mine"] == f"noria mine --network 'https://example.org/?a{root}'"
    assert "Mine" not in show("https://example.org/$(date)")


def test_an_address_pages_through_its_transactions(tab, dev):
    other = "0x" + "cd" * 20
    sent = [send(dev, to=other, value=hex(n * 10**18)) for n in range(1, 28)]
    tab.open(f"{dev}#/address/{other}")
    rows = tab.table("Transactions")
    assert [row["Value"] for row in rows] == [f"{n} NOR" for n in range(27, 2, -1)]
    assert (rows[0]["To"], rows[0]["Outcome"]) == ("this address", "succeeded")
    tab.choose("Next page")
    tab.sees("covers blocks 1 to")
    assert [row["Value"] for row in tab.table("Transactions")] == ["2 NOR", "1 NOR"]
    tab.choose(sent[0]["transactionHash"][:8])
    tab.sees("Finality")
    seconds = int(rpc(dev, "eth_getBlockByHash", sent[0]["blockHash"], False)["timestamp"], 16)
    assert tab.run("Date.parse(document.querySelector('time').dateTime)") == 1000 * seconds


def deploy(url, code):
    size = f"{len(code) // 2:02x}"
    return send(url, data=f"0x60{size}600a5f3960{size}5ff3{code}")["contractAddress"]


@pytest.mark.soak
def test_token_events_are_decoded_and_an_added_abi_decodes_the_rest(axe, tab, dev):
    transfer, noted = keccak256(b"Transfer(address,address,uint256)"), keccak256(b"Noted(string,int8[])")
    # It logs a transfer of 2⁶⁴ + 1 from its caller to address 7, and then its arguments.
    contract = deploy(
        dev, f"68{2**64 + 1:018x}5f526007337f{transfer.hex()}60205fa33660045f377f{noted.hex()}600436035fa1"
    )
    data = keccak256(b"note(string,int8[])")[:4] + eth_abi.encode(["string", "int8[]"], [HOSTILE, [-5, 6]])
    page = f"{dev}#/tx/{send(dev, to=contract, data=f'0x{data.hex()}')['transactionHash']}"
    tab.open(page)
    token, unknown = (row["Event"] for row in tab.table("Events"))
    assert token.endswith("to: 0x000000…0007, value: 18,446,744,073,709,551,617)")
    assert unknown.startswith(f"0x{noted.hex()}")

    inputs = [{"name": HOSTILE, "type": "string"}, {"name": "steps", "type": "int8[]"}]
    abi = [
        {"type": kind, "name": name, "inputs": inputs}
        for kind, name in (("event", "Noted"), ("function", "note"))
    ]
    assert_accessible(tab, f"{dev}#/address/{contract}", axe)
    for text, answer in (
        ("[]", "was not added: it must list"),
        (json.dumps({"abi": abi}), "ABI of 2 entries"),
    ):
        tab.run(f"document.querySelector('textarea').value = {json.dumps(text)}")
        tab.choose("Add the ABI")
        tab.sees(answer)
    assert_accessible(tab, page, axe)
    assert tab.table("Events")[1]["Event"] == f"Noted({DEFUSED}: {DEFUSED}, steps: [-5, 6])"
    assert tab.facts()["2. steps"] == "[-5, 6]"
    assert tab.run("document.querySelectorAll('main img').length") == 0


def test_the_decoder_agrees_with_eth_abi_and_refuses_malformed_data(tab, dev):
    pair = [{"name": "a", "type": "uint8"}, {"name": "b", "type": "bytes"}]
    inputs = [
        {"type": "tuple[2]", "components": pair},
        {"type": "bool[2][]"},
        {"type": "bytes3"},
        {"type": "int256"},
    ]
    types = ["(uint8,bytes)[2]", "bool[2][]", "bytes3", "int256"]
    good = eth_abi.encode(types, [[(1, b"\xab"), (255, b"")], [[True, False]], b"abc", -(2**255)]).hex()
    selector = keccak256(f"Bad({','.join(types)})".encode())[:4].hex()
    tab.open(dev)
    owner, abi = "0x" + "ef" * 20, json.dumps([{"type": "error", "name": "Bad", "inputs": inputs}])
    add = f"import('/abi.js').then(abi => abi.addAbi({owner!r}, ABI)).catch(error => error.message)"
    for bad, message in (
        ([{"type": "tuple"}], "a tuple must list its components"),
        ([None], "undefined is not a type"),
        ("uint8", "an entry must list its inputs"),
    ):
        assert tab.run(add.replace("ABI", repr(json.dumps([{"type": "error", "inputs": bad}])))) == message
    assert tab.run(add.replace("ABI", repr(abi))) is None

    def decoded(data):
        return tab.run(f"""import('/abi.js').then(async ({{decode}}) => {{
            const plain = ({{value}}) => Array.isArray(value) ? value.map(plain) : value;
            return (await decode({owner!r}, 'error', '0x{selector}{data}'))?.values.map(plain);
        }})""")

    assert decoded(good) == [[["1", "0xab"], ["255", "0x"]], [[True, False]], "0x616263", str(-(2**255))]
    too_wide, endless = good.replace(f"{255:064x}", f"{256:064x}"), good[:-192] + "f" * 64 + good[-128:]
    assert [decoded(data) for data in (good[:-2], too_wide, endless, "f" * 64 + good[64:])] == [None] * 4


def test_the_page_reports_a_killed_node_and_follows_the_next_chain_on_its_port(tab):
    [port] = _free_ports(1)
    with noria_dev(port=port) as first:
        mine(first.url, 9)
        tab.open(first.url)
    tab.sees("trying again")
    tab.search("7")
    tab.sees("The server does not answer.")
    assert tab.run(TOP_ROW) == "9"
    with noria_dev(port=port) as second:
        tab.until(f"{TOP_ROW} == {mine(second.url, 2)}")
        assert len(tab.table("Latest blocks")) == 3
        tab.until("!connection.textContent")
        assert tab.text("#not-found") == ""


def test_noria_web_says_on_every_page_that_no_node_answers(tab, tmp_path):
    [port] = _free_ports(1)
    home = {"HOME": str(tmp_path), "NORIA_JOBS": str(tmp_path / "jobs.sqlite")}
    with noria_web(home | {"NORIA_NODE": f"http://127.0.0.1:{port}"}) as web:
        for path in ("mine", ""):
            tab.open(f"{web}#/{path}")
            tab.sees("No node answers, trying again.")
            assert "refused" not in tab.text("body")
        tab.search("7")
        tab.until("document.querySelector('#not-found').textContent.includes('none answers')")
        with noria_dev(port=port):
            tab.sees("Latest blocks")
            tab.until("!connection.textContent")
            assert tab.text("#not-found") == ""


def test_numbers_are_rounded_for_reading_or_exact(tab, dev):
    tab.open(dev)
    expected = {
        "nor('0')": "0 NOR",
        "nor('999')": "999 wei",
        "nor('1500000000')": "1.5 gwei",
        "nor('-420049000000000000')": "-0.42 NOR",
        "nor(12345n * 10n ** 18n)": "12,345 NOR",
        "count('9007199254740993')": "9,007,199,254,740,993",
        "magnitude('9960000000')": "1.0·10¹⁰",
        "decimal('-5', 2)": "-0.05",
        "duration(-3)": "0 s",
        "duration(20 * 86400)": "20 days",
        "percent('0', 0n)": "0%",
    }
    assert {call: tab.run(f"import('/format.js').then(f => f.{call})") for call in expected} == expected


def test_joined_emoji_and_persian_stay_whole_and_long_text_folds_between_words(tab, dev):
    tab.open(dev)
    kept = "\U0001f469\u200d\U0001f52c \u0645\u06cc\u200c\u0631\u0648\u0645"
    text = json.dumps(f"{kept} pay\u200dpal \xe9\u202e")
    assert (
        tab.run(f"import('/format.js').then(f => f.printable({text}))") == f"{kept} pay\ufffdpal \xe9\ufffd"
    )
    start = tab.run("import('/text.js').then(t => t.untrusted('tangent '.repeat(50))[0].children[0])")
    assert start.split() == ["tangent"] * 37


def test_the_price_of_a_data_sets_answer_is_not_shown_per_core_hour(tab, dev):
    tab.open(dev)
    price = json.dumps({"name": "price", "type": "uint256", "value": str(5 * 10**18)})
    shown = tab.run(f"import('/events.js').then(e => JSON.stringify(e.valueOf({price}, 'DataMarket')))")
    assert '"5 NOR"' in shown
    assert "core-hour" not in shown
