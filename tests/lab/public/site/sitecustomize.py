"""Gives the Python programs of a lab's machine their own clock, and a later version of Noria.

Python runs this file at each start if its folder is in ``PYTHONPATH``. It reads two files in the home folder:

- ``clock-offset`` has the seconds by which the wall clock is ahead. A change reaches running programs too.
  The variable ``CLOCK_OFFSET`` adds seconds for one program. No namespace has its own wall clock.
- ``next-fork`` names a fork that the installed Noria has beyond today's. Programs that already run lack it.
"""

import os
import time
from pathlib import Path

_OFFSET = Path.home() / "clock-offset"
_FORK = Path.home() / "next-fork"
_OWN_OFFSET = float(os.environ.get("CLOCK_OFFSET", "0"))
_READ_SECONDS = 0.1
_real_time = time.time
_reading = (-_READ_SECONDS, 0.0)


def _shifted_time() -> float:
    global _reading
    if (now := time.monotonic()) - _reading[0] >= _READ_SECONDS:
        _reading = (now, float(_OFFSET.read_text()))
    return _real_time() + _reading[1] + _OWN_OFFSET


time.time = _shifted_time

if _FORK.exists():
    from noria.execution.spec.forks import FORKS, Fork

    _name, _address = _FORK.read_text().split()
    # Any new code changes the state, so a node without the fork cannot follow.
    FORKS[_name] = Fork(contracts={bytes.fromhex(_address[2:]): "WrongChain"})
