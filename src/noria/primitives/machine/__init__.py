"""What this machine gives to jobs: its limits, their priority, and the times at which they may run."""
