"""A miner as a validator: it votes and proposes, and signs nothing that could cost its bond.

A key that signs two conflicting messages is slashed. The *record* on disk lists what the key has signed. A
miner is *held* while it may not sign, for example because its record may be incomplete.

- ``duties.py`` votes once in each epoch, and proposes a block for each slot won. While finality stalls,
  ``leader_round.py`` waits for the vote leader.
- ``slashing_protection.py`` records each vote and block before it is sent, and ``copied_record.py`` notices a
  record that came from a backup.
- ``absence_guard.py`` holds a miner after an absence, ``own_offence.py`` after its key has signed conflicting
  messages, and ``signing_holds.py`` for reasons such as a wrong clock.
- ``owner_word.py`` carries the owner's word that a held miner may sign.
"""
