"""Estimates of a call's fuel and cost, and the comparison of its result with the native one.

Before paying for many calls, a user wants to know what they will cost, and whether the sandbox computes what
ordinary Python does. An executor's ``estimate`` answers both from a small sample, which runs on this machine.
*Fuel* is the sandbox's measure of work. It is equal on all machines, so miners would charge for exactly the
fuel that the sample burns here. Times hold only for this machine. In this package, *native* means the user's
own interpreter.

`local.py` summarises the sample's fuel and time. `network.py` adds a job's price and replicas. `quotes.py`
reads the miners' prices for the commands that show them.

With ``compare=True``, `comparison.py` repeats the calls natively. `value_difference.py` finds the first place
where two results differ. A `Mismatch` (`mismatch.py`) names that place and its likely cause, such as rounding
or an overflow of the sandbox's 32-bit integers.

The native calls run in a child process, so they can neither change nor hang the user's. On Linux that is a
fork, and elsewhere a new interpreter (`fresh_interpreter.py`). The child also compares the results, and sends
back only descriptions of the differences. The caller's thread waits for each with a time limit. `quotes.py`
runs on the caller's event loop.
"""
