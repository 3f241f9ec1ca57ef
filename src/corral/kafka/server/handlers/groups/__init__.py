"""Handlers of the requests of classic, consumer, share and streams groups, and of their offsets."""
