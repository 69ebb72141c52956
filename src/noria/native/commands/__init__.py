"""What only commands need: their packages and variables, and advice on scripts for Slurm."""
