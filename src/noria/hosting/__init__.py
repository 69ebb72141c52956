"""Web applications that stay up on the miners (docs/guide/hosting.md)."""
