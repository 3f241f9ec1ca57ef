"""Queues: in order, by priority, delayed, and with claims."""
