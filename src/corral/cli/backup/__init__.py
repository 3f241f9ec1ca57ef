"""The commands ``corral backup`` and ``corral restore``."""
