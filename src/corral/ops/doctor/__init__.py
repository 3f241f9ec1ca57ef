"""Finds what is wrong with a server or a cluster, and how to fix it."""
