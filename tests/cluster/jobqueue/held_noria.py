"""``noria``, but an agent holds its units until the file in the first argument exists."""

import asyncio
import os
import sys
from pathlib import Path

from noria.cli.main import main
from noria.cluster.agent.sandbox import SandboxRunner

# A batch job does not inherit this setting, without which its workers would starve beside the other tests.
os.environ["NORIA_NICENESS"] = "0"

gate = Path(sys.argv.pop(1))
run = SandboxRunner.run


async def run_later(runner, task):
    while not gate.exists():
        await asyncio.sleep(0.1)
    return await run(runner, task)


SandboxRunner.run = run_later
main()
