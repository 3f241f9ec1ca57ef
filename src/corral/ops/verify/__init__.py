"""Compares the content of replicas and of an ensemble's members, as clients read it: ``corral cluster verify``.

It uses only public protocols, and decodes batches itself. A fault in the servers' code for logs cannot hide here.
"""
