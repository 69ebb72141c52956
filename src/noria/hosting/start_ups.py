"""How long a start-up may take on a host, and the statuses with which hosts tell an owner about one.

A request may run for half the members' patience, once on the leader and once on the followers. An update
gets three times as long for both. This changes only when a member is taken for failed:

- No write is lost. What a member signs, and from which head a term starts, depend on no time limit. The
  leader stores nothing before its run ends, so an update that a takeover interrupts has not happened.
- Takeovers are as quick as before. The members send notes during a run, and a silent one fails after the
  usual timeout. Promises, and so fresh reads and a service's single server, rest on that timeout alone.
- A leader's note says that it runs an update. If that is a lie, it can ignore a write for three minutes
  instead of one, however often it repeats the claim. That is less than the four for which followers keep the
  write, so both still accuse it at once. A follower can likewise hold back its signature of an update for
  three minutes.
- An owner gets no unbounded run. The leader ends it after `START_SECONDS` and charges that time, and refuses
  updates at the overdraft's limit. A follower's run ends with the term, and counts towards the application's
  share of the workers.

A request gets no more time, even if it causes a start-up, because any visitor could then stall all writes.
"""

from __future__ import annotations

from typing import Final

START_SECONDS: Final = 90.0
"""A start-up's fuel lasts 20 s at the usual rate, and 60 s on a host that is three times slower.

The rest is for getting a worker and the version's files. If that takes longer, no start-up begins.
"""
UPDATE_SECONDS: Final = 2 * START_SECONDS
"""The leader runs an update first, and the followers repeat it afterwards."""
START_PATIENCES: Final = 2
"""What an update adds to the members' patience of a minute, so that they wait for `UPDATE_SECONDS`."""

FAILED_LOG_BYTES: Final = 4096
"""The answer to a failed update is this much of the end of its log. The members' signed head covers it."""

UNDER_WAY: Final = 202
"""A host's answer to an update that is still open. The owner asks the same host again for the result."""
TOO_SLOW: Final = 408
"""The leader's refusal of an update that it has ended after `START_SECONDS`."""
