"""What this machine gives to jobs: their share, their priority, and the times at which they may run."""
