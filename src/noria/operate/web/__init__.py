"""The server that shows a requester's jobs and the chain in a browser."""
