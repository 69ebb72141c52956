"""The message relayer that an operator's node runs (``docs/operate/child-operating.md``).

It pays for the steps of its child's requests and letters on the main chain, and is repaid from their budgets
and rewards. `watching` reads the logs of both chains into `work_queue`, and `service` locates each due item
and takes its next step. `prices` limits what a step may cost, `service.Advances` limits the money at risk,
and `resending` recovers a repayment that a heavy callback blocks. `account` moves the money between the
chains.

It stores nothing, and runs as tasks on the node's event loop. None of its failures may stop the node.
"""
