"""``corral replicator``."""
