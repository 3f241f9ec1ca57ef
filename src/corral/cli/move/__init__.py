"""``corral move``."""
