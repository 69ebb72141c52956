"""Remote attestation for Intel SGX and TDX: quotes, their collateral, and a simulator that signs both.

Before a requester sends a secret to an enclave, it needs proof of what runs there. A *quote* is a processor's
signed statement of an enclave's code and of 64 bytes of *report data* that the enclave chose. *Collateral* is
Intel's signed revocation lists and required patch levels. The *TCB* is the microcode and firmware to which
these levels apply. *Claims* are what a valid quote proves.

A verification passes through these files:

1. `download` fetches the collateral from Intel or from a cache (PCCS), and `collateral` encodes it.
2. `quotes` verifies the quote against a root certificate, and returns its claims.
3. The caller decides whether it trusts them. `identities` computes the expected report data and ids, `codes`
lists the accepted images, and `patch_levels` judges the machine's status.

`outdated` tells an operator what to update. For tests and local networks, `simulator` signs quotes and
collateral with its own test keys, and `simulated_reports` serves them to a worker.

Invariants:

- A valid quote is not yet an acceptable one: it may come from any code on an outdated machine.
- The verifier chooses the root certificate, never the party that presents the quote.
- Anyone can sign under the test root, so a simulated enclave keeps nothing secret.
- The chain's precompile uses the same Rust verifier, so validity and claims are consensus rules.

Only `download` uses the network. It blocks, and makes its requests in a daemon thread so that its deadline
holds. `simulated_reports` has a thread of its own. ``docs/protocol/enclave-formats.md`` has the formats.
"""
