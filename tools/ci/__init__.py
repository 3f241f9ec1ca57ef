"""What ``.ci/run`` does. It uses only the standard library, because it runs before anything is installed."""
