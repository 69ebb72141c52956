"""Votes, and the finality that they give (protocol 4.7).

Each miner votes once in each epoch. More than two thirds of the weight *justify* a checkpoint, and justifying
the next one from it makes it *final*.

- ``messages.py`` encodes, aggregates and verifies votes.
- ``voting.py`` decides a miner's vote, and states the rules of slashing protection. ``absence.py`` says what
  a miner may sign after an absence.
- ``finality.py`` counts the votes in blocks, and ``voting_sets.py`` says whose weight counts.
- While finality stalls, miners follow the vote leader (``vote_leader.py``), and ``majority.py`` finds the
  branches that most voters have deserted.

As in all of `noria.consensus`, each function depends only on its arguments.
"""
