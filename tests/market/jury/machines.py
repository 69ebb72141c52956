"""Jurors whose units run in this process, on real engines."""

import asyncio

from noria.bindings.court.values import Answer
from noria.bindings.sending import TransactionSender
from noria.market.jury.convictions import ConvictionWatch
from noria.market.jury.duty import JuryDuty
from noria.market.jury.engines import NoAnswer
from noria.market.miner.pause import Pause
from noria.node.services.jury import JuryService
from noria.work.units.ids import blob_id


class InProcessEngines:
    def __init__(self, machine):
        self.machine, self.has_memory, self.inputs = machine, True, []
        self.compiling = set()

    async def prepare(self, program):
        if program in self.compiling:
            await asyncio.Event().wait()

    async def answer(self, program, input, fuel_limit):
        self.inputs.append(input)
        if not self.has_memory:
            raise NoAnswer("no memory")
        outcome = self.machine.at_once(input, fuel_limit)
        return Answer(outcome.status, blob_id(outcome.output), outcome.fuel)


def juror(access, spec, key, engines, folder, **options):
    duty = JuryDuty(access, key, TransactionSender(access, key), engines)
    return JuryService(access, spec, duty, ConvictionWatch(access, key.address, Pause(folder)), **options)
