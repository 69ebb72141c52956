"""Run functions in units, in this process."""

from noria._core import Sandbox
from noria.functions.captured import SCIENCE, capture
from noria.functions.results.decode import decode_result
from noria.primitives.differences import Allowed
from noria.work.folders import compiled_folder

FUEL_LIMIT = 1 << 43


def load(runtime):
    sandbox = Sandbox(compiled_folder())
    return sandbox.load_cached(runtime.program_id) or sandbox.load(runtime.path.read_bytes())


def run(program, function, *arguments, allow=()):
    call = capture(function, SCIENCE).call(arguments)
    outcome = program.run(call.archive, FUEL_LIMIT)
    assert outcome.status == 0, outcome.log[-2000:].decode(errors="replace")
    return decode_result(outcome.output, call.classes, allowed=Allowed.of(allow))
