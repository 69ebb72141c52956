"""The requester's side of a case: from the evidence in the journal to the refund (protocol 6)."""
