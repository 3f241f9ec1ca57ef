"""Tasks and the workers that run them: standby, progress and commands."""
