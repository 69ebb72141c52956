"""A requester that keeps two miners busy with one job. It prints its view of them after every few calls."""

import json
import time
from itertools import count
from pathlib import Path

from noria import Executor


def square(number):
    return number * number


if __name__ == "__main__":
    with Executor(miners=2, replicas=2, sample=0, patience=600) as executor:
        for first in count(0, 4):
            numbers = range(first, first + 4)
            assert list(executor.map(square, numbers)) == list(map(square, numbers))
            places = {
                each.miner.lower(): {"done": each.done, "relayed": each.relayed}
                for each in executor.job.view().places
            }
            print(json.dumps({"explain": str(executor.job.explain()), **places}), flush=True)
            if Path("stop").exists():
                Path("stop").unlink()
                break
            time.sleep(0.5)
