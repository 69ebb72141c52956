"""The processes behind `noria.work.workers`, and the enclave's pool.

Units come from strangers, and an engine can crash or use up its memory. Each unit therefore runs in a
*worker*: a separate process that runs one unit at a time and keeps its programs loaded. An *outcome* is a
unit's status, output and fuel. A worker is *lost* if it dies, hangs or fails, which says nothing about the
unit.

A unit passes through these files:

1. `unit_future` holds the unit and, later, its result.
2. `threads` queues it by priority. One pool thread for each worker takes units from that queue.
3. `handle` is that thread's side of the worker. It sends the unit as a frame of `channel`.
4. `process` is the worker itself. It loads the program, runs the unit and replies. It sends the log
meanwhile.

`enclave_pool` uses the same queue and threads, but its workers are connections (`enclave_connection`) to one
enclave. `enclave_process` starts a simulated enclave. `prompts` sends a language model's unit to the worker
that has cached its prompt. `meter` measures the workers, and `fresh_worker` starts one for a single task.

Invariants:

- A fault of this machine never becomes an outcome. A unit whose worker is lost runs once more in a new
  process, and then fails with `MachineFailure`.
- Messages are bounded and never pickled.
- A worker exits when its pool's process does, even if that was killed.

Any thread may submit a unit. `PoolState.lock` guards the queue, the counters and each unit's state. A pool
thread completes a future without holding that lock, because the future's callbacks may submit further units.
"""
