"""A gateway turns a Python function on its owner's machine into a paid source.

A published source cannot hold a key, and each member of the panel fetches its pages. A gateway keeps the key,
calls the owner's API once for each paid request, and gives all members the same bytes.

Terms:

- A *source* is a published document that says which pages to fetch. Its *name* is a hash of its content.
- The *hub* is the contract `OracleHub`, which holds a request's fee until the request is answered or expires.
  It is on the *main chain*, and the requests of child chains are forwarded to it.
- A request's *question* is a hash of the chain's id and the request's id, requester, source and arguments.
- A *reporter* is a miner that fetches pages for the oracle, and the *panel* is those that the hub has drawn.
  An answer needs the signatures of more than two thirds of the panel's *members*.
- The panel makes up to three *tries* at a request: 0, 10 and 60 seconds after its block. In each, a member
  fetches the page with the try's time in the query, and the members then have to agree within 50 seconds.
  A header names the request (`noria.oracle.request_names`), unless the proxy drops it.

The files:

- `signature` reads the function's types, and makes the source: one page, at the gateway's URL.
- `follower` finds the source's open requests on the main chain, and hands them to `results`.
- `results` calls the function within the owner's limits, through `function`, and keeps what it returns.
- `function.describe_failure` describes the function's exceptions for the log.
- `app` answers the members' fetches and the health check. A fetch that has to wait does so in `waiting_room`.

`noria.operate.servers.oracle_gateway` joins these parts to a node and an HTTP server.

Three rules hold. A fetch never causes a call, because anybody can fetch. A request that reporters would
answer with an error causes none either, because an error returns the fee. Nothing but the encoded result
leaves the machine, because an exception's message can quote the key.

Everything runs on one event loop, except the owner's function, which runs in threads.
"""
