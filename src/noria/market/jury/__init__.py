"""A miner's dealings with the court: jury duty, and its own convictions (protocol 6).

A *case* asks the court for the true result of a unit. The court draws a jury of 127 *seats* among the miners.
Each juror runs the unit, first *seals* its answer with a hash, and later *reveals* it. A miner whose signed
receipt contradicts the majority is *convicted*, and loses a part of its bond.

`duty` follows the cases and sends the transactions. It decides which case gets the juror's one core,
and `engines` runs the unit twice in worker processes. `convictions` pauses a miner that has been convicted.
All of it runs on the node's event loop.
"""
