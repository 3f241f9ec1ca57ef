"""Turns the environment variables and volumes of other Kafka and ZooKeeper images into Corral's configuration.

A variable about the role, the members, security or data is followed, or the start is refused with its name.
"""
