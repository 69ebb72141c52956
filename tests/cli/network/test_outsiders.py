"""Without a key or an invitation, nobody learns a group's names, machines or private jobs."""

import asyncio
import json
import os
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from noria.account.machines.asking import ask_machines
from noria.account.providers.rpc_access import RpcAccess
from noria.client.estimates.quotes import read_offers
from noria.node.outsiders import HIDDEN_PROBLEM, outsiders_status
from noria.operate.network.group.folder import load_member
from noria.operate.web import jobs
from noria.primitives.keys import PrivateKey
from noria.rpc.methods import registry_for
from tests.cli.command import LIMIT_SECONDS, noria, rpc
from tests.cli.network.computers import computer, line_with  # noqa: F401
from tests.native.jails import require_jail

NOBODY = 65_534
SCRIPT = """
import os
from noria import NativeExecutor

GLOBAL = "marked-global"

def check(argument):
    raise ValueError(f"marked-error {GLOBAL} {argument} {os.environ['PATIENT']}")

options = {"env": {"PATIENT": "marked-variable"}, "title": "marked-title", "memory": "256 MiB"}
with NativeExecutor(**options) as executor:
    print(executor.submit(check, "marked-argument").exception())
"""
SECRETS = [f"marked-{kind}" for kind in ("global", "argument", "variable", "error", "title")]
DETAILS = ("memoryBytes", "pythons", "workers", "earnedWei", "noria_miner_cores")
PATHS = ("/", "/health", "/health/node", "/metrics", "/network.json")


def request(url, path, calls=None, *, is_outsider=True):
    """Return the answer that another user of this machine gets, or its proxy, which adds no header."""
    address = urlsplit(url).hostname, urlsplit(url).port
    headers = {"content-type": "application/json", "accept": "text/html"}
    with closing(HTTPConnection(*address)) as connection:
        connection.sock = socket.create_connection(address, LIMIT_SECONDS)
        if is_outsider and os.geteuid() == 0:
            os.fchown(connection.sock.fileno(), NOBODY, NOBODY)
        elif is_outsider:
            headers["forwarded"] = "for=unknown"  # Only root can open a socket for another user.
        connection.request("POST" if calls else "GET", path, calls and json.dumps(calls), headers)
        return connection.getresponse().read().decode()


def everything(url, calls, start="", **who):
    batch = [{"jsonrpc": "2.0", "id": 1, "method": name, "params": params} for name, *params in calls]
    pages = [request(url, start + path, **who) for path in PATHS]
    return "".join([request(url, f"{start}/", batch, **who), *pages])


def spelled_in(text, words):
    return [word for word in words if word in text or word.encode().hex() in text]


async def ask_as_stranger(url):
    async with RpcAccess(url) as access:
        return list((await ask_machines(access, PrivateKey(b"\x07" * 32), LIMIT_SECONDS)).values())


async def quote_for(url, key):
    async with RpcAccess(url) as access:
        return (await read_offers(access, key=key))[0].quote


@pytest.mark.long
@pytest.mark.timeout(600)
def test_an_outsider_reads_only_the_ledger(computer):  # noqa: F811
    require_jail()
    station, laptop = computer("ws1"), computer("laptop")
    station.found_alone("--native", "--labels", "marked-label", "--machine-name", "marked-machine")
    words = station.output("invite", "--note", "marked-person").split()
    laptop.output("use", next(word for word in words if word.startswith("127.0.0.1:")))
    assert "marked-argument" in laptop.start(command=SCRIPT, program=[sys.executable, "-c"]).communicate()[0]
    assert "marked-label" in noria("status", environment=laptop.environment).stdout
    assert "marked-person" in laptop.output("members")

    node = load_member(station.folder).url
    miner = rpc(node, "noria_status")["miner"]["address"]
    reads = [name for name in registry_for(development=False, consensus=True).methods if "noria_" in name]
    calls = [(name, *params) for name in reads for params in ((), (1,), (miner,))]
    for block in map(hex, range(int(rpc(node, "eth_blockNumber"), 16) + 1)):
        calls += [("eth_getBlockByNumber", block, True), ("eth_getBlockReceipts", block)]
    assert spelled_in(everything(node, calls, is_outsider=False), DETAILS) == list(DETAILS)
    seen = everything(node, calls)
    assert spelled_in(seen, ["marked-", str(station.home), *DETAILS, "headHeight"]) == ["headHeight"]
    assert "only the members" in asyncio.run(ask_as_stranger(node))[0]
    for key in (None, PrivateKey(b"\x07" * 32)):
        assert asyncio.run(quote_for(node, key)).is_vague
    (offer,) = json.loads(noria("price", "--json", environment=laptop.environment).stdout)["miners"]
    assert offer["workers"] >= 1

    web = line_with(laptop.start("--port", "0", command="web"), "pages: ").split()[1]
    calls += [(name, *params) for name in jobs.registry.methods for params in ((), (1,))]
    calls += [("jobs_call", 1, rpc(web, "jobs_calls", 1)["calls"][0]["key"]), ("group_activity",)]
    (person,) = rpc(web, "group_find", "Marked-Person")
    assert person == rpc(web, "jobs_show", 1)["requester"]
    assert [each.lower() for each in rpc(web, "group_find", "marked-machine")] == [miner]
    shown = everything(web, calls, urlsplit(web).path.rstrip("/"))
    assert spelled_in(shown, [*SECRETS, "marked-label"]) == [*SECRETS, "marked-label"]
    assert "marked-" not in everything(web, calls, is_outsider=False)


def test_an_outsider_learns_of_a_stall_but_not_what_troubles_the_machine():
    status = {
        "stall": {"text": "no block is final"},
        "split": None,
        "miner": {"address": "0x1", "held": "/home/ada", "lastReason": "/home/ada", "standing": {}},
        "problems": ["/home/ada is full", "/home/ada is damaged", "no block is final. It has no peers"],
        "storageProblems": ["/home/ada is full"],
        "aLaterField": "/home/ada",
    }
    shown = outsiders_status(status)
    assert "/home/ada" not in str(shown)
    assert (shown.keys(), shown["stall"]) == (status.keys(), status["stall"])
    assert shown["problems"] == [HIDDEN_PROBLEM, status["problems"][-1]]
