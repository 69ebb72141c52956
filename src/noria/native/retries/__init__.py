"""Repeats a failed native call, from its last checkpoint. See `docs/guide/resuming.md`.

Each *attempt* is an ordinary paid unit with a nonce of its own. `series.AttemptSeries` orders the attempts,
and decides whether another is due. `record.AttemptRecord` keeps their count and the latest checkpoint, on
disk if the call can be resumed. It derives each nonce from that count, so a process that restarts orders the
same unit again, and gets the result that its miner has kept. `outcome.py` says how and where an attempt
has ended, and `notices.py` words the warnings.
"""
