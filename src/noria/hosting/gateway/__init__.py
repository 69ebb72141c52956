"""The gateway, through which browsers reach applications (docs/operate/hosting.md)."""
