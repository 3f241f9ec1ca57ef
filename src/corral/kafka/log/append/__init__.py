"""Appending to a log, as a leader or as a follower: validation, offsets and rolling."""
