"""A user's account: its key, its money, its network and its jobs.

Every command and executor needs the same four things before it does anything of its own. It must find the
user's network, sign as the user, have money, and know which jobs already hold some of that money. This
package supplies them, and knows nothing about functions, files or executors. A command such as
``noria job list`` therefore starts without loading any of those.

Terms:

- The *wallet* is the key that pays for jobs. It is created on first use.
- An *access* is an open connection that reads the chain and sends transactions.
- A *job* is a budget in escrow on the chain. The *journal* is the user's local database of jobs.

The flow of a payment:

1. `providers` chooses the network and opens an access, over JSON-RPC or as a light client.
2. `wallet.py` opens the key.
3. If the wallet has too little, `funding` asks a faucet, or the member who has invited this user to a group.
4. `jobs` later lists the user's jobs, and closes those whose processes have ended, which refunds their
   budgets.

`machines` translates between miners' addresses and the names that a group has given to its machines.

Invariants:

- The wallet's key never leaves this machine.
- A named or saved network is the only candidate, so that a job never reaches another network by accident.
- The chain decides about states and money. The journal only adds details, and the key alone is enough to find
  and close a job.
- A node is reached only as any other client would reach it, through JSON-RPC or as a peer.
"""
