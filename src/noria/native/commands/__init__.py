"""What only commands need, on the client. A command written for a laptop or a cluster should work in a jail.

On the command line, `standard_input` reads the input, and `checks` refuses what cannot work, before anything
is paid. `variables` finds the environment variables that a command would miss.

A jail gets a *copy* in place of a shell script that would fail there. `shell_scripts` makes it, and the
user's own file never changes. A file that the command only reads as data gets no copy.

For every command, `scripts` finds the imports, and `packages` turns them into packages. `slurm_advice` names
the options that replace the directives which `sbatch` has read.
"""
