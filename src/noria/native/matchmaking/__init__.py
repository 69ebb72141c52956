"""Matchmaking: which machines can run a native call, and whether the call waits for one that sleeps.

A miner's *offer* gives its cores, memory, Pythons and the destinations that its owner allows. A *sleeper* is
a group's machine that takes no calls at this hour.

- `search.py` finds the miners whose offers fit a call, before a job locks any money. `software.py` checks the
  call's command and conda channels.
- `view_wish.py` holds a view's options ``miners`` and ``labels``, and `labels.py` says which miners may be
  asked for their labels. `sizes.py` tells a caller how large its calls may be.
- `sleepers.py` decides whether a call waits, from the offers that it has kept. Meanwhile
  `opening_wait.py` keeps the job from opening, and `opening_record.py` shows the calls to other processes.
"""
