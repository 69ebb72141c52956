"""How a node finds its peers and the miners, and how they find it."""
