"""Small parts for asyncio and threads: background tasks, subscriptions and the interpreter's exit."""
