"""The leader: broadcast, synchronisation of learners, liveness, reconfiguration."""
