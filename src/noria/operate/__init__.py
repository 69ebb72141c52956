"""Runs Noria on a machine: miners, networks and servers, each made of a node, its RPC server and a wallet."""
