"""Native services: unchanged web servers, such as Streamlit, that run in the jail of a group's member.

A sandboxed application is deterministic, so all its hosts repeat each write. An ordinary server is not. A
*service* therefore uses the rest of `noria.hosting` only to choose its three hosts, to pay them and to sign
its history. One host, the *leader*, runs the server in the working folder ``/data``. It takes a *copy* of
that folder about once a minute, and before it answers a request that may write. The other hosts store the
copy, and confirm it as the next head. If the leader fails, another host starts from the last confirmed copy.
This is a *takeover*, and it loses the later writes.

- A *host* is a miner that fills one of a service's three *seats*, and its *node* is the process that it runs.
- A *member* of the group is a founder or an admitted account. A member of a *term* is a host that signs.
- A *head* is the signed record of a version and a copy. A term is a period with one leader and fixed signers.
- A *lease* identifies one history of heads. A restore *dismisses* the hosts, and begins a new lease.
- The *owner* has deployed the service and pays for it. The *machine's owner* operates a host.
- A *promise* is another host's word that it will not replace the leader for one timeout.
- A *stop* is the owner's order that no server may run while a command closes or restores the service.
- Data is *set aside* when a former leader keeps the writes that a takeover has lost, for a week.
- The *allowance* is the CPU time for which the owner pays in a day.
- A *ticket* is a visitor's login: a wallet's signature for one service at one gateway.

The owner's commands in `client` pack a folder, ask the miners for their consent, and install a version. On
each host, `host` supervises the service, and runs its server through `jail` if that host leads. A browser's
request enters at `gateway`, crosses a channel of a `pipe`, and reaches the server through the leader's
`RequestProxy`. The files beside this one are what those sides share: the calls (`messages`, `protocol`), a
version's `settings`, the `tickets`, the file `attributes` in a copy, the requirements of `binaries`, and the
`probe` that tells whether a server answers.

Invariants:

- The leader moves a server's bytes only while it holds a promise, so two servers never serve at once.
- A new version starts only on data that has a confirmed copy.
- A gateway is not trusted. The leader itself checks the ticket of each channel.
- The hosts are named members of a group. Nothing verifies their work, and they can read all data.
- Only the hosts, gateways and owners of one release exchange messages, but stored data has no such limit.

The host's and the gateway's parts run on their process's event loop, and the owner's on that of its command.
Scans, installations and jails use further threads. ``docs/protocol/hosting.md`` has the rules.
"""
