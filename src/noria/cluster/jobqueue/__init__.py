"""Starts agents as jobs of a batch system, such as Slurm, while work waits for a machine.

Batch systems are slow, their commands fail or hang, and their listings may omit a job that exists. This
package supplies machines nevertheless, within the operator's limits.
`docs/operate/batch-systems.md` describes the settings and the common failures.

Terms:

- A *job* here is a job of the batch system, which runs one agent. It is unrelated to a job on the chain.
- A *profile* is one ``[[batch]]`` *table* of the operator's file: the size, time and number of its jobs.
- A *listing* is the batch system's answer to a command such as ``squeue``.
- A job is *live* until the miner gives it up, and *pending* until its agent joins. It is *unconfirmed* if its
  submission has failed, which does not prove that it is absent from the queue.
- *Surplus* is what the queue still holds of ended or doubled jobs.

The flow:

- `profiles.py` reads the tables, and `options.py` checks their options against `systems.py`.
- `scaler.Scaler` turns the fleet's waiting work into a number of wanted jobs for each profile.
- `jobs.BatchJobTracker` submits a profile's jobs, stores them (`records.py`), and compares them with
  listings.
- `queue.BatchQueue` runs the commands, with `commands.py` and `dialects.py`. `script.py` gives a job's
  commands, and Parsl writes its script in a child process (`provider.py`).
- `causes.py` tells the fleet why an agent has gone.

Invariants:

- A job is stored before it is submitted, so no crash can hide it.
- Each job has a single-use ticket, so a job that is submitted twice works once.
- Live and surplus jobs both count against ``jobs_max``.
- Trouble with the batch system delays work, and does not fail it.

One thread runs `Scaler.run`, and with it all of this. It blocks while a command runs. Other threads only read
`Scaler.status`, and call `Scaler.profile_of` and `Scaler.cause_of`.
"""
