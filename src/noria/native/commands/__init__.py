"""What only commands need: their packages and variables, and advice on scripts that were written for Slurm."""
