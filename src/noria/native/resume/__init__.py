"""What ``resume=`` needs for native calls, beyond `noria.client.resume`.

`tier.NativeTier` identifies functions and decodes their stored results, and `commands.py` looks up finished
commands. `unit.ResumedUnit` links a new unit to what an earlier run has begun. It derives the unit's nonce
from the folder and the calls, so each run finds the same attempts, checkpoint and prepaid order.
`unit.py` also lets it send the same payload.
"""
