"""Source that travels in each Python version, and joins the sandbox to a WSGI or ASGI application.

It runs only in the sandbox, as the package ``noria_adapter``, so it imports nothing from Noria.
"""
