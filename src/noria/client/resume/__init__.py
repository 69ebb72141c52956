"""``resume=``: a script that runs again reuses the calls that it has already paid for.

Finished calls are saved in a *resume folder*. The difficulty is to recognise a call in a new process, and
never to answer changed code with an old result. Two hashes, which `identity` computes, decide this:

- A call's *key* covers its function's name, its arguments, its files, and how many equal calls the script
  has made before. A call with an unknown key is new, and runs.
- Its *fingerprint* covers everything else that decides the result: code, globals, runtime and options. A
  known key with another fingerprint raises `RunChanged`, unless the option ``changed`` says ``"rerun"`` or
  ``"keep"``. A result that is reused despite a change is called *kept*.

A *unit* is one run in a sandbox or a jail, and may hold several calls. The folder stores whole units, and one
row for each call, because a map's chunks differ between runs. A *tier* is the sandbox or the native jail;
`tier.py` lists what differs between them. Only native units can be *prepaid*. An earlier run may have left
such a unit running.

*Miners* are the machines that run units for pay. They register on a blockchain, the *chain*, and sign a
*receipt* for each result. `docs/reference/glossary.md` defines the other terms of that market.

`option.py` opens a `ResumeSession` (`run.py`) on the locked folder (`folder.py`, `tables.py`).
`dispatcher.py` then gives each call its key (`function.py`), and looks it up. `reuse.py` accepts
a stored result if it was verified well enough (`checks.py`), can be decoded with this run's classes
(`reader.py`, `symbols.py`), and still has its files (`outputs.py`). Any other call goes to the executor's
backend with a `ResultRecord` (`record.py`), which saves its result. `old_keys.py` finds the calls that
earlier releases have stored under other keys. `interrupted.py` finds their files after a script's restart.

Invariants:

- A result is committed before its future completes, so a killed script keeps every result that it has seen.
- A stored result holds the miners' bytes, and passes the same decoders as a new one. A damaged record only
  makes its call run again.
- A call's random stream follows from its key, so an interrupted run draws the numbers of a whole one.
- No edit of a file in ``writes=`` is applied twice (`edits.py`).
- No output file is overwritten or deleted. Outdated ones are moved into the resume folder.

Calls are looked up in the thread that submits them, or in the task graph's thread if they wait for futures.
The thread that completes a future saves its result. Each open folder has one thread that flushes commits.

Resuming takes linear time. A script with 100,000 finished calls in 100 units was measured at 8 s and 136 MB.
"""
