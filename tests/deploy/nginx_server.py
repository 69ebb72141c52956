"""What `test_nginx.py` shares with other tests."""

import subprocess
from contextlib import asynccontextmanager

from tests.deploy.nginx_site import EXAMPLE, nginx_command
from tests.network.settings import eventually
from tests.node.free_ports import free_port


@asynccontextmanager
async def nginx(folder, node_port, site=EXAMPLE):
    """Run a site with only its ports and paths changed, and yield its port."""
    port = free_port()
    ports = {"listen 443": f"listen 127.0.0.1:{port}", ":8545": f":{node_port}"}
    process = subprocess.Popen(nginx_command(folder, ports, site))
    try:
        # nginx writes this file once it listens.
        await eventually(lambda: (folder / "nginx.pid").exists() or process.poll() is not None)
        assert process.poll() is None
        yield port
    finally:
        process.kill()
        process.wait()
