from pathlib import Path

from helper import scaled

job = globals()["snakemake"]
lines = len(Path(job.input[0]).read_text().split())
Path(job.output[0]).write_text(f"{job.wildcards.s} {scaled(lines, job.config)} {Path(__file__).name}\n")
