"""Takes the place of `probe.py`: makes each call on both local executors, with a resume folder."""

import decimal
import json
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import noria

WAIT_SECONDS = 120


def check(name, _way, function, item, **options):
    record = {tier: _answer(tier, function, item, options) for tier in ("sandbox", "native")}
    with Path("records").open("a") as file:
        print(json.dumps(record | {"name": name}), file=file)
    reset_libraries()


def reset_libraries():
    decimal.setcontext(decimal.Context())


def _executor(tier, fresh=(), **options):
    options |= {"resume": f"../{tier}", "changed": "rerun"}
    if tier == "sandbox":
        return noria.LocalExecutor(1, **options)
    return noria.NativeExecutor.local(1, fresh=fresh, **options)


_shared = cache(_executor)


def _answer(tier, function, item, options):
    with ExitStack() as stack:
        executor = stack.enter_context(_executor(tier, **options)) if options else _shared(tier)
        try:
            future = executor.submit(function, item)
            # The order of a set differs between processes.
            letters = "".join(sorted(repr(future.result(WAIT_SECONDS))[:1000]))
        except Exception as error:
            return {"is_reused": False, "error": repr(error)}
        return {"is_reused": future.is_reused, "letters": letters}
