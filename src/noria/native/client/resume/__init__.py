"""What ``resume=`` needs for native calls, beyond `noria.client.resume`."""
