"""Move a job's programs, blobs, files and outputs between this machine and its miners.

A line may carry a hundred kilobytes in a second, or a gigabyte, and all miners of a job share it. A slow line
must only make the job slower: polls still pass, nothing travels twice, and no miner is blamed.

A *transfer* moves one blob, output or set of chunks. It consists of *steps*, each of which is one request
with a *piece* of the data, or with several small chunks. A *flow* is one direction of the traffic with one
miner, and its *window* is the number of bytes that may be on their way.

1. `uploads` and `downloads` cut each kind of data into steps, and check the miner's answers.
2. `mover` runs the steps, and compresses them where that pays.
3. `flow` sizes the window and the pieces from the measured rate.
4. `line` adds up the flows. It says how much of a wait the line explains, and which uploads go first.
5. `handover` finds the idle miners that would have a waiting unit's data much sooner.

Invariants:

- A transfer that a lost connection has interrupted continues where it was.
- Only new bytes count as progress.
- A miner's result counts only if that miner has sent the whole output, or has proved that it has it.

Everything runs on the job's event loop. Only reading, writing and compressing use other threads.
"""
