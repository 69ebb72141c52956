"""Behaviours of miners. Each maps a unit to its writes and its outcome, which is None if it never ends."""

from dataclasses import replace

from noria._core import ModelContext, Sandbox
from noria.inference.engine.formats import RECORD, VERDICT, Kind, decode_input, encode_input
from noria.primitives.hashes import blake3
from noria.work.folders import compiled_folder
from noria.work.units.receipts import Status
from noria.work.workers import MachineFailure, Outcome


class Pool:
    """Runs a behaviour in this process, in place of a miner's workers or of the gateway's."""

    def __init__(self, behaviour):
        self.behaviour, self.inputs = behaviour, []

    def put(self, unit, **_):
        self.inputs.append(unit.input)
        writes, outcome = self.behaviour(unit.input, unit.fuel_limit)
        for write in writes if unit.on_output else ():
            unit.on_output(*write)
        if outcome is not None:
            unit.settle(outcome)

    def loading(self):
        return None

    async def run(self, input, fuel_limit):
        self.inputs.append(input)
        return self.behaviour(input, fuel_limit)[1]


def load(model):
    program = Sandbox(compiled_folder()).load(model.guided_source.module, blobs=model.folder)

    def run(input, fuel_limit):
        writes = []
        done = program.run(input, fuel_limit, on_output=lambda *write: writes.append(write))
        return writes, Outcome(Status(done.status), done.output, done.log, done.fuel, 0.0)

    return run


def broken(input, fuel_limit):
    raise MachineFailure("the disk is full")


def hanging(behaviour, records):
    return lambda *unit: (behaviour(*unit)[0][:records], None)


def altering(behaviour, change):
    """Stream nothing, and sign the fields that ``change(outcome, fuel_limit)`` returns."""

    def run(input, fuel_limit):
        outcome = behaviour(input, fuel_limit)[1]
        return [], replace(outcome, **change(outcome, fuel_limit))

    return run


def lazy(input, fuel_limit):
    """Call all tokens valid without running the model."""
    return [], Outcome(Status.OK, VERDICT.pack(len(decode_input(input)[2]), bytes(32)), b"", 1_000, 0.0)


def with_true_hashes(behaviour, model):
    """Take the tokens from `behaviour`, and compute their hashes with `model`."""

    def run(input, fuel_limit):
        outcome, request = behaviour(input, fuel_limit)[1], decode_input(input)[1]
        context, new, output = ModelContext(model.model_path), list(request.prompt), b""
        running = blake3(encode_input(Kind.ANSWER, request, ())[16:])
        for token, _ in RECORD.iter_unpack(outcome.output):
            running, new = blake3(running + context.step(new, 1)), [token]
            output += RECORD.pack(token, running)
        return [], replace(outcome, output=output)

    return run


def unguided(behaviour):
    """Ignore the grammar and the penalties."""

    def run(input, fuel_limit):
        kind, request, known = decode_input(input)
        return behaviour(encode_input(kind, replace(request, guidance=None), known), fuel_limit)

    return run
