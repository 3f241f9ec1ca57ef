"""Locks, semaphores and leases."""
