"""A miner: its folder, its registration, its bond and the node that it runs.

``noria mine`` must turn an empty folder into a registered miner, and continue wherever an earlier run has
stopped. A miner *registers* with a *bond*, a deposit that it can lose for misconduct. Its *terms* are its
peer id, its *ask price* per fuel, and its *capacity*, which decides how often it is drawn for jobs and
juries.

One run:

1. `folder` locks the miner's folder, and creates or decrypts its keys. `network` chooses the chain.
2. `config` merges the folder's settings with the owner's `options`. `settings` and `machine` check them.
3. `node` runs the node as a miner. A group's member uses it too.
4. `onboarding` syncs, gets funds and registers. `node.MiningRun` then watches the miner, and reports
   `events`.

Other commands get a miner's keys and a node of its chain from `local_miner`:

- `registry` reads and changes the terms and the bond, ends a pause after a fault, and lets the miner leave.
- `seat` joins or leaves the oracle, and `hosting` gives up a web application.
- `agents` finds the miner that takes *agents*, which are other machines that work for it. A batch system such
  as Slurm can start them, as a *profile* describes. `jobqueue` tests a profile with one batch job.

Invariants:

- One process at a time runs a miner's folder, and the folder belongs to one chain.
- A start pays only a miner's first bond. Every later one needs the owner's command.
- The registry accepts one change of terms per epoch, and none in the epoch's last quarter. A change waits
  until it is allowed.

The node and all its services share one event loop in the main thread.
"""
