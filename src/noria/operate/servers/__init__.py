"""The servers that run in the foreground until a signal stops them.

Each module is the process behind one command. It joins parts from the lower layers, listens, reports that it
is ready, and stops the parts in the right order. The protocols themselves live in those layers.

- `full_node` is the run loop of every node. `dev` runs a development chain, whose dumps `dev_state_files`
  loads and writes.
- `agent` lends this machine to a miner, and `relay` forwards connections to miners behind routers.
- `child_server` runs the node of a *child*, a chain whose money the main chain holds. `child_roles` makes it
  the *operator*, which orders the child's transactions under a bond, or a *follower*, which rebuilds the
  child from the main chain. `child_relayer` adds the account that carries messages between the chains.
- Three kinds of server are called a *gateway*. `gateway` passes browsers' requests to hosted applications,
  `model_server` buys a language model's answers from miners, and `oracle_gateway` sells its owner's function
  to the oracle.
- `local_app` serves a web application on this machine, in the hosts' sandbox.

A server that holds money settles what it can before it exits. The model server closes its job, and a child's
operator commits its last blocks. Where money is about to be locked, the checks that can fail come first.

Each server has one event loop in the main thread, which also receives the signals.
"""
