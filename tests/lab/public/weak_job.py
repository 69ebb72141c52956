"""A short verified job whose data crosses a weak link."""

import sys
from typing import Final

from tests.lab.links import LINKS
from tests.lab.machines import Machine
from tests.lab.wiring import Lab

MINERS: Final = 2
CALLS: Final = 4
SHARED_BYTES: Final = 1_100_000
"""Two copies take 12 s, which is twice the time limit of a silent request."""
RESULT_BYTES: Final = 750_000
WASTE_MAX: Final = 1.5
"""A second copy exceeds this. Headers do not, nor the blocks that the client follows on a busy machine."""
SCRIPT: Final = f"""
import random, time
from pathlib import Path
from noria import Executor

def expand(data, number):
    return random.Random(data[number::1000]).randbytes({RESULT_BYTES})

def pause(name):
    print("waiting until", name, flush=True)
    while not Path(name).exists():
        time.sleep(0.05)

data = random.randbytes({SHARED_BYTES})
with Executor("2 NOR", miners={MINERS}, replicas=2) as executor:
    executor.submit(abs, -1).result()
    pause("shaped")
    futures = [executor.submit(expand, data, number) for number in range({CALLS})]
    right = [future.result() == expand(data, number) for number, future in enumerate(futures)]
    pause("counted")
print(sum(right), "results are right")
"""


def run_weak_job(lab: Lab, laptop: Machine) -> None:
    """Check that the shared argument travels once to each miner, and each result once.

    The job opens and closes on a fast link, to save the test's time.
    """
    (laptop.home / "weak.py").write_text(SCRIPT)
    script = laptop.start("python weak.py", sys.executable, "weak.py")
    script.line_with("waiting until shaped")
    with lab.shaped(laptop, LINKS["weak"]) as meter:
        (laptop.home / "shaped").touch()
        script.line_with("waiting until counted")
        up = meter.up() / (MINERS * SHARED_BYTES)
        down = meter.down() / (CALLS * RESULT_BYTES)
    (laptop.home / "counted").touch()
    print(f"the weak link has carried {up:.2f} times the necessary bytes up, and {down:.2f} times down")
    assert f"{CALLS} results are right" in script.finish(), str(script)
    assert 1 < up < WASTE_MAX, str(script)
    assert 1 < down < WASTE_MAX, str(script)
