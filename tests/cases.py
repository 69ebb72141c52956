"""The size of randomised tests."""

import os

CASES = int(os.environ.get("NORIA_CASES", "1"))
"""Multiplies the number of random examples or rounds. `make soak` raises it; the Rust tests read it too."""
