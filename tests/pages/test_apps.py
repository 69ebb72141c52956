"""The pages of hosted applications, on a chain whose hosts the test plays."""

import asyncio
from types import SimpleNamespace

import pytest

from noria.hosting.hub import calls, money
from noria.node.explorer import apps
from noria.node.explorer.reader import ChainReader
from noria.primitives.types import NOR
from noria.rpc import Backend, DevAccounts, RpcConfig, RpcServer
from noria.rpc.methods import explorer, registry_for
from tests.hosting.chain import BUDGET, OWNER, PRICE, USE, hosting_chain
from tests.pages.scene import assert_accessible


def short(address):
    return f"0x{address.hex()[:6]}…{address.hex()[-4:]}"


def with_gateway(tab, url):
    answer = f"{{error: null, result: {{gateway: {url!r}}}}}"
    tab.run(f"tap.edits.noria_status = (_, message) => Object.assign(message, {answer})")
    tab.run("import('/data.js').then(data => data.forget())")


def check_the_pages(tab, axe, url, notes, opening):
    tab.open(f"{url}#/apps")
    rows = [(row["Name"], row["State"], row["Hosts"]) for row in tab.table("Applications")]
    assert rows[0] == ("2048", "closing", "")
    assert (rows[1][:2], rows[2]) == (
        ("cold", "frozen"),
        ("notes", "open", ", ".join(map(short, notes.hosts))),
    )

    tab.search("Notes")
    tab.sees("Two hosts of application")
    tab.sees("of rent and 0.001 NOR for use")
    tab.sees("Owner")
    assert (tab.facts()["Rent per day"], tab.facts()["Use per day"]) == ("2.592 NOR", "3 NOR")
    assert "At the node's gateway" not in tab.facts()
    roles = {row["Host"]: row["In term 1"] for row in tab.table("Hosts")}
    assert [roles.pop(short(member)) for member in notes.term.members] == ["leader", "member"]
    assert list(roles.values()) == ["third host"]
    with_gateway(tab, "http://{name}.localhost:1")
    tab.until("document.querySelector('a[href=\"http://notes.localhost:1\"]')")
    with_gateway(tab, "javascript:alert(1)")
    tab.until("!document.querySelector('a[rel]')")

    tab.open(f"{url}#/tx/0x{opening.transaction.hex()}")
    tab.sees("received 50 NOR")
    assert (tab.facts()["1. name"], tab.facts()["3. use"]) == ("notes", "3 NOR per day")
    tab.choose("application 0x")
    tab.sees("This application is paid for.")
    tab.search("app 2048")
    tab.sees("This application is closed.")
    tab.search("missing")
    tab.sees("an application's name")
    assert_accessible(tab, f"{url}#/app/cold", axe)
    tab.sees("visitors get status 402")


@pytest.mark.long
async def test_the_pages_list_applications_their_hosts_and_their_money(axe, tab, tmp_path, monkeypatch):
    async with hosting_chain(tmp_path) as chain:
        opening = await chain.send(OWNER, calls.open_call("notes", PRICE, USE), BUDGET)
        notes = await chain.assign()
        cold = await chain.open("cold", money.least_budget(PRICE, USE))
        await chain.send(OWNER, calls.close_call((await chain.open("2048")).id))
        await chain.advance(money.DAY)
        for host in cold.hosts:
            await chain.send(chain.miners[host], chain.collect_call(cold, fuel=10**11))
        await chain.send(chain.miners[notes.hosts[0]], chain.collect_call(notes, fuel=NOR // 1000 // PRICE))
        notes = await chain.replace(notes.hosts[0])

        reader = ChainReader(chain.access, chain.chain)
        first = await apps.page(reader, explorer.NEWEST, 2)
        second = await apps.page(reader, first["next"], 2)
        assert [row["name"] for row in first["apps"] + second["apps"]] == ["2048", "cold", "notes"]
        [row] = second["apps"]
        assert (second["next"], row["escrowWei"]) == (None, str(notes.escrow))
        assert (row["freezes"], row["deleted"]) == notes.dates((await chain.access.head()).timestamp)

        monkeypatch.setattr(explorer, "_explorer", lambda _: SimpleNamespace(reader=reader))
        registry = registry_for(development=True)
        registry.include(explorer.registry)
        backend = Backend(chain.chain, "noria/test", DevAccounts({}))
        async with RpcServer(backend, RpcConfig(port=0, shutdown_seconds=1), registry) as server:
            await asyncio.to_thread(check_the_pages, tab, axe, f"{server.http_url}/", notes, opening)
