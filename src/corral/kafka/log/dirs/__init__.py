"""All logs of a broker: log directories, moves between them, and periodic work."""
