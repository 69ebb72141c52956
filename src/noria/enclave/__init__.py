"""The enclave of a miner: its image, its process, its quotes and its registration on chain.

An *enclave* is a process whose memory the processor shields from the machine's owner, so requesters can send
it secret units. The *worker* is the program inside it. An *image* is the worker with its runtimes, signed for
Gramine, the library OS that runs it under Intel SGX. A *quote* is the processor's signed statement of the
image's *code* id and the worker's two keys: the *signer* signs results, and requesters encrypt job keys to
the *seal key*. *Collateral* is Intel's data with which a quote is verified.

Before a miner starts:

- `image_build` builds an image with the tools of `image_tools`, and `image` loads it.
- `machine_facts` reads what the machine supports, and `machine` chooses the image's size.
- `machine_check` runs all checks of ``noria enclave check``, including a trial start.

In a running node:

1. `hosts` gives the worker's command, for real SGX or for a simulation that keeps nothing secret.
2. `process` starts it through `tether`, which makes the kernel kill it when the node ends.
3. `supervisor` restarts it, renews its quote, and verifies that with the collateral of `collateral_cache`.
4. `registration` publishes the quote on chain and renews the entry (protocol 5.6).

For requesters, `offers` lists the miners' enclaves. `quote_files` and `quote_check` verify a saved quote.

Invariants:

- A miner offers only a quote that it has verified as a requester would.
- Quotes are requested sparingly, because the worker wipes a job key at the seventh quote after it.
- The user is warned before the first registration, which publishes the processor's identity for ever.

The supervisor and the registration are tasks on the node's event loop, and make their blocking calls in other
threads. The SGX path has never run on hardware.
"""
