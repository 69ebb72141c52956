"""Real nodes accept a block that a miner has earned only by hosting."""

import asyncio
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.bindings.execution_access import ExecutionAccess
from noria.cli.node.chain import verification_output
from noria.consensus.certificates.certificate import PaidBatch
from noria.execution.accounts import dev_accounts
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import HOSTING
from noria.hosting.heads import Certificate, Head
from noria.hosting.hub import calls, views
from noria.node.storage.data_dir import save_spec
from noria.node.view import NodeView
from noria.operate.network.verification import verify_stored
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.chain.harness import Network, address, agree, chain_of, running
from tests.chain.transfers import transfer, tx_hash
from tests.virtual_time import run_virtually
from tests.work.modules import SPIN

HOST, OWNER, NOTES = 2, 8, calls.app_id("notes")
EARNED = PaidBatch(0, 0, keccak256(HOSTING.rjust(32, b"\0") + (1).to_bytes(32)))


async def host_an_application(network):
    nonces, node = Counter(), network.nodes[0]

    async def send(sender, data, value=0):
        raw = transfer(
            dev_accounts()[sender], nonces[sender], to=HOSTING, value=value, gas=3 * 10**6, data=data
        )
        nonces[sender] += 1
        for each in network.nodes:
            await each.execution.submit([raw])
        await network.run_until(
            lambda: all(each.engine.transaction_location(tx_hash(raw)) for each in network.nodes)
        )

    for number in range(3):
        await send(number, calls.enrol_call(1))
    await send(OWNER, calls.open_call("notes", 10**6, NOR), 50 * NOR)
    opened = node.engine.head.number
    await network.run_until(lambda: node.engine.head.number >= opened + 2)
    await send(OWNER, calls.assign_call(NOTES))
    app = await views.read_app(ExecutionAccess(node.execution), NOTES)
    head = Head(app.lease, app.hosts, time=node.engine.head.timestamp)
    signatures = {each.address: PrivateKey(each.private_key).sign(head.hash) for each in dev_accounts()[:3]}
    await send(HOST, calls.collect_call(NOTES, Certificate(head, signatures), 2 * 10**6))


@pytest.mark.long
def test_a_miner_with_only_hosting_credit_proposes_a_block(tmp_path, capsys):
    network = Network(tmp_path, 3, genesis_seconds=1_700_000_000, grant=3 * 10**6)
    spec = network.spec
    miners = (*spec.miners[:HOST], replace(spec.miners[HOST], grant=0))
    network.spec = replace(spec, miners=miners, genesis_work=spec.genesis_work[:HOST], forks=FORKS_AT_GENESIS)

    async def story():
        try:
            node = (await running(network)).nodes[0]
            await host_an_application(network)

            def earned():
                return [block for block in chain_of(node, node.chain.tree.final.root) if block.paid_batch]

            await network.run_until(earned)
            block = earned()[0]
            assert agree(network)
            assert (block.header.proposer, block.paid_batch) == (address(HOST), EARNED)
            found = NodeView(SimpleNamespace(chain=node.chain)).certificate(
                block.root(node.chain.rules.genesis_root)
            )
            assert (found["earnedBy"], found["batch"]["job"]) == ("batch", "0")
            return 1 + chain_of(node).index(block)
        finally:
            await network.stop()

    height, folder = run_virtually(story()), network.nodes[0].folder
    (folder / "programs").mkdir()
    (folder / "programs" / "spin.wasm").write_bytes(SPIN)
    save_spec(folder, network.spec)
    totals = asyncio.run(verify_stored(folder, height, [], print))
    verification_output(totals, with_block=True).print(as_json=False)
    assert "source        hosting\n" in capsys.readouterr().out
