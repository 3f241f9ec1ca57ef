"""``corral timeline``."""
