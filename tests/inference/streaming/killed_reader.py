"""Read the start of an answer from the node at ``argv[1]``, print its job and price, and die by SIGKILL."""

import asyncio
import os
import signal
import sys

from noria.account.wallet import open_wallet
from noria.client.job.setup import connect
from noria.inference.engine.language_model import LanguageModel
from noria.inference.gateway.hiring import open_model_job
from noria.inference.models.store import ModelStore
from noria.inference.streaming import unit_stream
from noria.primitives.types import NOR
from tests.inference.streaming.world import ask, new_answer


async def main():
    def die():
        os.write(1, f"{job.number} {stream.cost}".encode())
        os.kill(os.getpid(), signal.SIGKILL)

    unit_stream.SILENT_SECONDS = 15.0
    model = ModelStore().find("tiny")
    async with open_model_job(await connect(sys.argv[1]), open_wallet(), model, budget=NOR) as job:
        stream = ask(job, await job.choose(0, wait_seconds=60), new_answer(LanguageModel.open(model)), die)
        await stream.result()


if __name__ == "__main__":
    asyncio.run(main())
