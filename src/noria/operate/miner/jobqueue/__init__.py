"""The trial of a profile, which describes how a batch system such as Slurm starts a miner's agents.

`batch_trial` tests the profile with one batch job, under the settings that `batch_site` finds.
`noria.cluster.jobqueue` has the code with which the miner itself submits jobs.
"""
