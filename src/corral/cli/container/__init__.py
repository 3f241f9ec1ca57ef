"""The programs of the container image."""
