"""Try an installed Noria: local calls, a job on the network in ``NORIA_NODE``, and ``noria dev``."""

import asyncio
import json
import sys
import urllib.request
from pathlib import Path

from noria import Executor, LocalExecutor

WAIT_SECONDS = 300
CHAIN_ID = 1234


def square(n: int) -> int:
    """Return the square of a number."""
    return n * n


def check_squares(executor: Executor | LocalExecutor) -> None:
    """Exit unless the executor returns the right squares."""
    name = type(executor).__name__
    with executor:
        squares = list(executor.map(square, range(100), timeout=WAIT_SECONDS))
    if squares != [square(n) for n in range(100)]:
        raise SystemExit(f"{name} returned wrong squares: {squares}")
    print(f"{name} returns the right results.")


async def check_dev() -> None:
    """Exit unless ``noria dev`` starts, tells its chain id, and stops on request."""
    noria = Path(sys.executable).with_name("noria")
    arguments = ["dev", "--quiet", "--port", "0", "--chain-id", str(CHAIN_ID)]
    node = await asyncio.create_subprocess_exec(noria, *arguments, stdout=asyncio.subprocess.PIPE)
    assert node.stdout is not None
    try:
        async with asyncio.timeout(WAIT_SECONDS):
            line = (await node.stdout.readline()).decode()
            if not line.startswith("Listening on "):
                raise SystemExit(f"noria dev did not start: it printed {line!r}")
            answer = chain_id(line.split()[2])
            node.terminate()
            await node.wait()
    except TimeoutError:
        raise SystemExit(f"noria dev did not start, answer and stop within {WAIT_SECONDS} s") from None
    finally:
        if node.returncode is None:
            node.kill()
            await node.wait()
    if answer != CHAIN_ID:
        raise SystemExit(f"noria dev has the chain id {answer}, not {CHAIN_ID}")
    print("noria dev answers.")


def chain_id(url: str) -> int:
    """Ask a node on this machine for its chain id, without a proxy."""
    call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_chainId", "params": []})
    request = urllib.request.Request(url, call.encode(), {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=WAIT_SECONDS) as response:
        return int(json.load(response)["result"], 16)


if __name__ == "__main__":
    check_squares(LocalExecutor())
    check_squares(Executor(budget="2 NOR"))
    asyncio.run(check_dev())
