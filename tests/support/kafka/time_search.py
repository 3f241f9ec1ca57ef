"""Looks up offsets by time in one go. The broker runs the same steps in turns."""

from corral.kafka.records.budget import Budget


def offset_for_time(log, timestamp, upper_offset):
    offset = 0
    while (search := log.next_time_search(timestamp, offset, upper_offset)) is not None:
        if (found := search.run(Budget())) is not None:
            return found
        offset = search.next_offset
    return None


def offset_of_largest_timestamp(log, upper_offset):
    log.check_timestamps()
    return offset_for_time(log, log.largest_timestamp, upper_offset)
