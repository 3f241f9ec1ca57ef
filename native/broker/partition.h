/* The high watermark of a replica, and those who wait for it; see `corral/kafka/replication/partition.py`.
 *
 * Functions that return an int return -1 with an exception. Waiting requests may run any Python code, so the caller has
 * to hold a reference to the partition.
 */
#ifndef CORRAL_PARTITION_H
#define CORRAL_PARTITION_H

#include "broker/broker_objects.h"

static inline bool is_leader(PyObject *partition) {
    return int_in(partition, in_partition.leader) == int_in(partition, in_partition.broker_id);
}

/* Whether consumers begin at the log's start offset. Tiers and a lost head move it: see `Partition.start_offset`. */
static inline bool starts_with_its_log(PyObject *partition) {
    return SLOT(partition, in_partition.remote_log) == Py_None &&
           !int_in(SLOT(partition, in_partition.log), in_log.lost_head_end);
}

/* The partitions of one topic, in `Replicas`. Both references are owned. */
typedef struct {
    PyObject *name, *partitions;
} TopicReplicas;

/* Finds a topic by its name, or by its id if `name` is NULL. DECLINED if this broker has no replica of it. */
Outcome find_topic(PyObject *replicas, PyObject *name, PyObject *topic_id, TopicReplicas *topic);

void release_topic(TopicReplicas *topic);

bool has_enough_replicas(PyObject *partition);

/* `Partition.appended` */
int note_appended(PyObject *partition);

/* `Partition.follower_fetched`, for a `Follower` of the ISR whose start offset is unchanged. */
int note_follower_fetched(PyObject *partition, PyObject *follower, PyObject *offset, PyObject *now_ms);

/* Moves the high watermark up to an offset within the log, and wakes the consumers. */
int raise_high_watermark(PyObject *partition, PyObject *offset);

#endif
