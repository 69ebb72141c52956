"""Fetches pages that third parties have chosen. ``docs/protocol/oracle-fetching.md`` lists the rules.

A stranger's URL could reach into the reporter's private network, use up its sockets, or turn it against a
website. The rules prevent that, and a `FetchError` names the rule that a fetch has broken. *Trusted* settings
are for a user's own API, and lift the rules for URLs, addresses and rates. A *turn* is the permission to send
one request to a site, and a *pause* is a wait that a site has asked for.

`fetcher` takes each fetch through these steps:

- `target` checks the URL and the headers, and `settings` supplies the operator's deny list and proxy.
- `fetcher` resolves the name, and refuses private addresses.
- `rates` waits for the site's turn, and obeys its pauses.
- `link` opens the socket, and `connections` speaks HTTP over it and keeps it for later. If the node has an
  enclave, `relay` lets TLS end there instead, so that the enclave can sign the `page`.

A connection goes only to an address that was checked, never to a name that is resolved again. Feeds and
requests have separate limits, so a flood of cheap requests cannot stop a feed. Errors quote no path, query or
header value of a trusted URL, because these can hold an API key.

A `Fetcher` belongs to one event loop. Each name lookup has a thread, and so has the connection to the
enclave.
"""
