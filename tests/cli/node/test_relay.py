"""``noria relay`` and the option ``--relay``."""

import asyncio
import signal
from contextlib import AsyncExitStack

import pytest

from noria.network.errors import ReservationFailed
from noria.network.transport import peer_id
from noria.operate.miner.settings import relay_settings
from tests.cli.command import NORIA, assert_one_line_error, noria_here
from tests.network.relayed import start
from tests.network.settings import seed, wait

PEER, ROOT, LOOPBACK = peer_id(seed(1)), "ab" * 32, "/ip4/127.0.0.1/tcp/0"


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("relay --for 0x1234", "is not a peer id"),
        (f"relay --for {PEER} --genesis 0x12", "64 hexadecimal digits"),
        (f"relay --for {PEER} --genesis {ROOT} --listen 30400", "--listen: '30400' is not an address"),
        (f"mine --relay {LOOPBACK}", "with a peer id"),
        ("node --relay on", "--relay: 'on'"),
        ("node" + "".join(f" --relay {LOOPBACK}{n}/p2p/{PEER}" for n in range(4)), "only 3 relays"),
    ],
)
def test_wrong_arguments_are_named(arguments, words, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert_one_line_error(noria_here(capsys, *arguments.split()), 2, words)


def test_the_option_sets_only_what_it_names():
    own = f"{LOOPBACK}/p2p/{PEER}"
    assert relay_settings(None) == {}
    assert relay_settings([f"{own}\n", "off", own]) == {"relay": "off", "own_relays": (own,)}


@pytest.mark.long
async def test_a_relay_serves_only_its_miners_and_obeys_ctrl_c(tmp_path):
    async with AsyncExitStack() as stack:
        miner, stranger = await start(stack, ROOT), await start(stack, ROOT)
        arguments = f"relay --for {miner.peer_id} --genesis 0x{ROOT} --listen {LOOPBACK} --dir".split()
        process = await asyncio.create_subprocess_exec(
            *NORIA, *arguments, tmp_path, stdout=asyncio.subprocess.PIPE
        )
        try:
            address = (await wait(process.stdout.readline())).decode().split()[-1]
            with pytest.raises(ReservationFailed):
                await stranger.reserve(address)
            await miner.reserve(address)
            await wait(process.stdout.readuntil(b"relaying for 1 of 1 miner"))
        finally:
            process.send_signal(signal.SIGINT)
            await wait(process.communicate())
    assert process.returncode == 0
