echo "${snakemake_params[word]}" > "${snakemake_output[0]}"; cat "${snakemake_input[0]}" >> "${snakemake_output[0]}"
