"""The client's side of outgoing connections: the option ``connect``, refusals, and repeated calls.

`option.py` reads the user's list of destinations. `refusals.py` turns the relay's reports in a call's log
into notes and warnings. `repeats.py` warns when such a call may run twice, because servers then see its
requests twice. `noria.jail.connections` is the miner's side.
"""
