"""Online backup and restore of znodes, topics and groups."""
