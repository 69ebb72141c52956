"""What a miner stores: its journal, uploaded inputs and folders, and large outputs."""
