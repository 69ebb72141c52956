"""Native jobs that go on without their client. See `docs/reference/compute/detaching.md`."""
