"""Runs many of Noria's processes on one event loop, in an order of events that a seed decides.

Noria's code is unchanged. The kernel replaces what lies beneath it: the clocks, the sources of chance, the
processes, the network and consensus. Files and databases are real, but each write passes the kernel first.
Each run has an operating-system process of its own, so nothing is ever restored.
"""
