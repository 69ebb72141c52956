"""Large values: how equal ones travel once, and how those beyond an archive's limits travel at all.

A miner keeps the parts of earlier inputs. `cuts` finds the large values in a finished archive, so that each
can be a part. It changes no byte, and so no unit id. It reads the encoding with `scanner`. `repeats` lets the
calls of one unit share a value.

A function or call that exceeds the limits (`refusals`) is encoded again by `file_writer`. Its large values
then wait on the disk (`stored`), and travel in the unit's folder (`files`). No other call's input changes.
"""
