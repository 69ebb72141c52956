"""Verifies checkpoints and headers without executing blocks. Uses no clock and no socket (protocol 4.9).

A light client, or a node that starts from a checkpoint, must learn the chain's state from peers that may lie.
It begins with one checkpoint that it trusts, and follows the miners' signatures from there.

A *checkpoint* is an epoch and the root of the last block before it. A *snapshot* lists the miners of an epoch
with their keys and weights, one *row* each. An *anchor* is a checkpoint with the headers, the snapshots and
the randomness that its root proves. Its *pair* names the two snapshots whose miners must finalise it. A
*step* is an anchor with their votes. A block after the anchor is *confirmed* if a third of the weight cannot
have forged it.

1. `genesis` or `checkpoints` supplies the first trusted checkpoint, and `anchors` verifies its contents.
2. `steps` moves the trust to a newer final checkpoint. `step_messages` asks a node for a step.
3. `headers` follows the blocks after the anchor, and finds the newest one whose state is safe to read.
4. `messages` defines the queries with which a client then fetches proofs of that state.

Invariants:

- A step counts only if its signers hold more than two thirds of the weight that the verifier trusts already.
- A checkpoint is trusted only while its miners' bonds can still be slashed. In a group, the word of a named
  node replaces a proof that a pause of finality has made impossible.
- `FalseProof` means that no honest node sends such data. `Unproven` means that its sender may be honest.

The caller supplies the time and the peers' answers. All functions are synchronous, and anchors, steps and
header chains are immutable.
"""
