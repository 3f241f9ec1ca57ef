"""The cluster's metadata: its znodes, configs and registrations, and each broker's cache of it."""
