"""`Portal` on the main chain and on children: its letters, calls, views and events."""
