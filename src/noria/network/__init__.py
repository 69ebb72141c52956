"""The peer-to-peer layer: gossip, requests, blob transfer and peer management (protocol 8)."""
