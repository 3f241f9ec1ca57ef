/* Setting and triggering watches: see `corral/zookeeper/tree/watches.py`. */
#ifndef CORRAL_WATCHES_H
#define CORRAL_WATCHES_H

#include "zookeeper/answers.h"

/* Does what `watch_data` or `watch_children` of `WatchTables` does. */
int add_watch(PyObject *connection, PyObject *path, bool is_on_children);

/* Lets the tree note the changes of the next transaction if anybody watches. */
void note_changes_if_watched(Answers *answers);

/* Does what `WatchTables.trigger` does, and clears the tree's changes. */
int trigger_watches(Answers *answers, int64_t zxid);

#endif
