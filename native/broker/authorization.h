/* Reads the decisions that `Authorizer` has cached; see `corral/kafka/security/authorizer.py`.
 *
 * C decides nothing itself. Python makes each decision, logs each denial, and empties the cache when ACLs change.
 */
#ifndef CORRAL_AUTHORIZATION_H
#define CORRAL_AUTHORIZATION_H

#include "broker/broker_objects.h"

/* An operation and a resource type, as in the keys of the cache. */
typedef enum {
    READ_TOPIC = 3 << 8 | 2,
    READ_GROUP = 3 << 8 | 3,
    WRITE_TOPIC = 4 << 8 | 2,
    WRITE_TRANSACTIONAL_ID = 4 << 8 | 5,
    CLUSTER_ACTION = 9 << 8 | 4,
} Action;

/* HANDLED if `context.authorizer` is None, or has allowed a connection the action and need not log that. */
Outcome authorize(PyObject *context, PyObject *connection, Action action, PyObject *resource_name);

#endif
