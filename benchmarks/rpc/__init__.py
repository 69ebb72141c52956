"""What drives a node through JSON-RPC: a client, transactions, load and a developer's tools."""
