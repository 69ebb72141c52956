"""Outgoing TCP connections of jails, to the destinations that both the user and the owner have listed.

A jail has no network, because a stranger's code must not reach the machine's site. If a call or a service
needs certain servers, the node relays its connections from outside. Programs need no change: they look a name
up, and connect to the address that they get. `docs/protocol/native.md` gives the rules.

Terms:

- The *node* is the process that runs jails on a machine, and follows Noria's blockchain. A node that works
  for pay is a *miner*. The *owner* runs the machine. The *user*, or *requester*, sends work from a *client*.
- A *call* is one run of the user's function or command. A *service* is a server of the user's that stays up.
- A *destination* is a name and a port. The user lists destinations in the option ``connect``.
- A *pin* is a host that the owner has chosen for a name. Only a pin can lead to a private address.
- A *stand-in* is the loopback address that a jail gets for a listed name.
- A connection has an *inner* socket in the jail's network, and an *outer* one to the server.
- The *gate* is a function that says whether the jail may still use the network. A call's gate closes when
  the call is stopped. A service's closes when it pauses, or before another machine could take it over.

The flow of a connection:

- `relay.JailRelay` takes the sockets that `noria.jail.network` has bound inside the jail.
- `switchboard.RelayServer` answers the lookup with a stand-in (`names.py`), and accepts the connection. The
  stand-in tells it which name the program wants.
- `dialer.JailDialer` resolves that name, checks its addresses, and connects.
- `connection.RelayedConnection` copies the bytes, and `traffic.py` counts them and notes refusals.
- `call_relay.CallRelay` pauses the relay between calls, and adds the refusals to each call's log.

Invariants:

- The jail never chooses an address, and no lookup of an unlisted name leaves the machine.
- Bytes move only while the relay is resumed and the gate is open.
- A connection that is cut short is reset, so that no server takes a part of an upload for the whole.

All relays of a process share one thread (`thread.py`), so that no traffic delays the node. Any thread may
call `JailRelay`. Each real lookup has a thread of its own, because it blocks.
"""
