"""Ports for servers that start later or restart, and ports that must stay closed."""

from noria.node.lasting_ports import listen_on_free_port


def free_port() -> int:
    """Return a port that no other test gets. The kernel can reuse one from port 0 as soon as it is closed."""
    with listen_on_free_port("127.0.0.1") as probe:
        return probe.getsockname()[1]
