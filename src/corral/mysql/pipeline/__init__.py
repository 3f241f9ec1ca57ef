"""One run of a task: from the source's binlog to a sink."""
