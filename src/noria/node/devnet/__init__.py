"""Creates, starts and stops development networks of node processes on one machine."""
