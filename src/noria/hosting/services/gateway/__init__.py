"""The part of a gateway that streams requests and WebSockets to native services, and logs visitors in.

`noria.hosting.gateway.front` limits and cleans each request. If the application is a service, it hands the
request to `ServiceGateway`. Unlike a sandboxed application's response, a service's is not signed, and it is
passed on piece by piece, so bodies may have any size.

1. `services` answers the gateway's own paths, such as the login. For all others, it finds the visitor's
   ticket in the cookie, if `login` lets that cookie count for the request.
2. `services.GatewayPipes` opens a channel to the host that the chain names as the leader, and waits out a
   takeover.
3. `requests` streams an HTTP request through the channel, and `sockets` a WebSocket. Both parse the server's
   answer with `responses`.

Invariants:

- The host decides who may visit. The gateway's memory of its verdicts admits nobody.
- A request is repeated only if no server can have seen it.
- No server sees the login cookie, and another site's page can use it only to open a whole page.
- The server's response is hostile input. One that breaks off is never shown as complete.

Everything runs on the event loop of the gateway's process.
"""
