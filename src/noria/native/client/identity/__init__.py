"""The keys and fingerprints of native calls. See `noria.client.resume.identity`."""
