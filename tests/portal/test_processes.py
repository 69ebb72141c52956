"""The courier and ``noria child deliver`` as real processes, on ``noria dev --oracle``."""

import asyncio
import json
from pathlib import Path

import pytest

from noria.cli.oracle.loading import load_source
from noria.client.providers.rpc_access import RpcAccess
from noria.portal.tracking import locate
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR
from tests.childchain.operator.test_node_commands import refused, running
from tests.childchain.scenarios.processes import until
from tests.cli.command import noria, noria_dev, rpc
from tests.portal.farm import ALICE, Chain

pytestmark = pytest.mark.long
MODEL = f"{Path(__file__).parents[2]}/examples/insurer/damage.py:price"


async def test_the_courier_serves_a_budget_and_a_user_the_rest(tmp_path):
    model = load_source(MODEL)
    (key := tmp_path / "alice").write_text(ALICE.secret.hex())
    key.chmod(0o600)
    with noria_dev("--quiet", "--oracle", "--source", MODEL) as dev:
        machine = {name: str(tmp_path / name) for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "NORIA_WALLET")}
        machine["NORIA_NODE"] = dev.url
        rpc(dev.url, "noria_setAnswer", format_data(model.name), None, format_data(b"wet"))
        rpc(dev.url, "anvil_setBalance", format_data(ALICE.address), hex(10 * NOR))

        async def alice(*words):
            words = ("child", *words, "--private-key-file", key, "--json")
            done = await asyncio.to_thread(noria, *words, environment=machine)
            assert done.returncode == 0, done.stderr
            return json.loads(done.stdout)

        refused(machine, 2, "an id has 32 bytes", "deliver", "0x12")
        with running(machine, "start", "farm", "--commit-seconds", "0") as (_, started):
            child = Chain()
            async with RpcAccess(dev.url) as main, RpcAccess(started["url"]) as child.access:
                await alice("deposit", "farm", "5 NOR")
                await until("the deposit", lambda: child.access.balance(ALICE.address))
                child.client = await child.install()
                paying, cheap = await child.ask(NOR, model), await child.ask(1, model)
                await until("the callback", child.callbacks)
                assert (await locate(paying.id, {0: main, 1: child.access})).is_done
                status = await alice("deliver", format_data(cheap.id), "--yes")
                assert (status["done"], status["answer"]) == (True, format_data(b"wet"))
