"""The gateway, through which browsers reach applications (``docs/operate/hosting.md``).

`front` is the ASGI application. It finds the application from the host name with `settings`, limits each
visitor, and removes the headers that no application may see. It hands a native service's requests over
through the interface in `streams`, and all others to `sites`. There, a request for a dynamic application goes
to its hosts. A static site is served by the gateway itself, from cached chunks that it has checked against
the owner's signed version, with the rules in `paths`.

Anybody can run a gateway. It runs on its process's event loop, and stores nothing on disk.
"""
