"""Watches a running broker from outside: its metrics, its health checks, and their HTTP port."""
