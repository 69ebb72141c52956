"""Benchmarks that compare Noria with a baseline in the same run on the same machine."""

import os

# In a terminal, a round would otherwise adopt the job of the round before it.
os.environ["NORIA_LINGER"] = "off"
