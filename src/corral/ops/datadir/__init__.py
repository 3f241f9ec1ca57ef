"""A coordination server's data directory, offline: initialize it, and read, compare and repair its files."""
