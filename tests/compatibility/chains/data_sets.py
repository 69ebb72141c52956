"""Serve a release's private folder. One stored node makes no block final, so this takes a new chain."""

import dataclasses
from contextlib import ExitStack, asynccontextmanager, closing

from noria.datasets.hub.calls import publish_call
from noria.datasets.running import run_script
from tests.datasets.chain import ASKER, OWNER, PRICE, data_chain
from tests.datasets.hospital import Hospital


@asynccontextmanager
async def asked_again(private_folder, scratch):
    """Yield the hospital, and requests for the stored question and for a new one of its approved script."""

    async def run(permit):
        limits = {"result_bytes": folder.rules.result_bytes, "fuel": permit.fuel}
        return run_script(permit.script, permit.arguments, folder.source(), **limits)

    async with data_chain(scratch / "node", automine=False) as chain:
        folder = dataclasses.replace(private_folder, chain=chain.access.genesis_root, owner=OWNER.address)
        hospital = Hospital(chain, folder)
        hospital.script = run
        with closing(hospital.database), ExitStack() as stack:
            stack.callback(hospital.kill)
            [approval] = hospital.database.approvals()
            hospital.database.approve(dataclasses.replace(approval, accounts=(ASKER.address,)))
            await hospital.transact(OWNER, publish_call(folder.data_hash, folder.listing().key, PRICE, "c"))
            old, new = [await hospital.ask(age, script=approval.source, name="min_age") for age in (40, 65)]
            for _ in range(8):
                await hospital.step(mine=True)
                if check := hospital.service._checker.task:
                    await check
            yield hospital, old, new
