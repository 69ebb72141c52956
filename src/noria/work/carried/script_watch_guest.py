"""Show a script's modules to the observers of functions, and report its draws from generators that it seeds.

Units carry it in compiled form. After a change, run ``python -m noria.functions.preludes.patch_code``.
"""

import builtins
import sys
from hashlib import sha256
from typing import Any

REPORTED_MAX = 8
"""A list of notices has no room for more."""

_loaded: list[str] = []
"""The modules that the outermost running import has begun."""
_observations: list[Any] = []
"""Each ends an observation, and lists the variable and the first state of the generators that have drawn."""
_generators: Any = sys.modules.get("noria_generator_guest")


def install() -> None:
    """Observe the modules that `script_guest` runs, and their draws if the unit has `generator_guest`."""
    vars(sys.modules["noria_script"])["exec"] = _execute
    harness: Any = sys.modules["noria_guest.harness"]
    plain = harness.encode

    def encode(value: Any, **options: Any) -> Any:
        drawn = options.get("path") == "result" and [one for end in _observations for one in end()]
        data = plain(value, **options)
        if not drawn:
            return data
        head = "\0".join(f"missed: drew:{state} {name:.100}" for name, state in drawn[:REPORTED_MAX]).encode()
        return b"\x7f" + len(head).to_bytes(4, "big") + head + data

    harness.encode = encode


def _execute(code: Any, names: dict[str, Any]) -> None:
    # The observers recognise the user's code by this module, where other code has its dictionary.
    names["__builtins__"] = builtins
    _loaded.append(names["__name__"])
    if len(_loaded) > 1 or not _generators:
        exec(code, names)
        return
    before = _shared_states()
    try:
        exec(code, names)
    finally:
        modules = [name for name in _loaded if not name.startswith("noria_")]
        _loaded.clear()
    # What the imports themselves have drawn is a constant of the script, as in a process that runs all lines.
    _observations.append(_generators.observe(modules))
    for module, state in _shared_states().items():
        if state != before.get(module):
            _observations.append(_observe_shared(module))


def _shared_states() -> dict[str, Any]:
    """Return the states of the generators behind the functions of `random` and NumPy, by module."""
    states = {"random": sys.modules["random"].getstate()}
    if numpy := sys.modules.get("numpy.random"):
        states["numpy.random"] = _generators.listed(numpy.get_state(legacy=False))
    return states


def _observe_shared(name: str) -> Any:
    module: Any = sys.modules[name]
    if name == "random":
        start, has_drawn = _generators._watch_standard(module._inst)
        plain = module.Random._seed

        def seed(generator: Any, *given: Any) -> None:
            if generator is module._inst:
                has_drawn()
            plain(generator, *given)

        # The script may already hold `random.seed`, which `stream_guest` leads here.
        module.Random._seed = seed
        module.setstate = module._inst.setstate
    else:
        start, has_drawn = _generators._watch_numpy(module.mtrand._rand)
    return lambda: [(name, sha256(repr(start).encode()).hexdigest()[:32])] if has_drawn() else []


# Tracebacks omit the frames of the harness's package.
__package__ = "noria_guest"
