"""A node of Kafka 4: a broker, a controller or both, in a cluster that needs no other coordination service.

A controller is a member of an ensemble behind one port. This module imports nothing, because a member's process loads
as little as it can.
"""
