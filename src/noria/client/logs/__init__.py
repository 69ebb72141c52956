"""Live logs: what running calls print, on its way to terminals, futures and the journal."""
