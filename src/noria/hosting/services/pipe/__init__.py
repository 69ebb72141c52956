"""The pipe: many byte streams between one gateway and one service's leader, over request and response.

A web server needs streams, but the peer transport has only calls, and few of them may be open at once. A
*pipe* therefore multiplexes all traffic between a gateway and a service over two kinds of call. The gateway
sends with `Push`, and receives with `Pull`, which the host holds until it has something to send. A *channel*
is one stream, and carries one HTTP request or one WebSocket. A *frame* is a piece of one channel, and a
*batch* is the numbered list of frames in one call. *Credit* is the number of bytes that a receiver still
accepts.

- `client` is the gateway's end, and `pacer` keeps its calls within the host's limits for a peer.
- `server` is the host's end. It starts a task for each new channel, and bounds what strangers can hold.
- Each end has a `multiplexer`, which lets the channels take turns in a batch. `frames` is the wire format.
- `channel` is the stream that users read and write, and `buffers` holds its bytes and its credit.

Invariants:

- One batch is under way in each direction, and its number makes a repeated call harmless.
- The host names a random *session* before any frame leaves, so a restarted host runs no repeated batch.
- A sender never exceeds its credit, so a slow reader blocks no other channel, and memory is bounded.
- A channel ends cleanly only if all its bytes have arrived. A lost pipe aborts its channels.
- A peer that breaks a rule loses its whole pipe.

Both ends run entirely on their process's event loop. ``docs/protocol/hosting.md`` gives the limits.
"""
