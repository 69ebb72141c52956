"""What only commands need: their packages, and advice on scripts that were written for Slurm."""
