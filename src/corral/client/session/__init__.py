"""Keeps a session over one connection after another."""
