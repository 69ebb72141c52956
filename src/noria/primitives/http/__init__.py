"""Small parts for HTTP clients and servers.

`post` sends a blocking request with a deadline and a size limit, and `retry_after` reads the header of that
name. `proxies` tells a server who has sent a request that has passed a reverse proxy.
"""
