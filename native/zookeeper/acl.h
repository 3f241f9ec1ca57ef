/* ACLs. Every decision about one that is not open is made by `AccessControl` in `corral/zookeeper/tree/acl.py`, each
 * time. */
#ifndef CORRAL_ACL_H
#define CORRAL_ACL_H

#include "zookeeper/tree.h"

enum { MAY_READ = 1, MAY_WRITE = 2, MAY_CREATE = 4, MAY_DELETE = 8 };

extern PyObject *open_acl, *open_acl_bytes;

bool is_open_acl(const uint8_t *encoded, Py_ssize_t size);

/* The entries of a znode's ACL. */
PyObject *acl_of(PyObject *tree, PyObject *node);

/* Call `intern` and `release` of the tree's `AclTable`. */
PyObject *intern_acl(PyObject *tree, PyObject *encoded);
int release_acl(PyObject *tree, PyObject *node);

/* Calls `AccessControl.permits`. Returns 1, 0, or -1 with an exception. */
int permits(PyObject *access, PyObject *acl, int wanted, PyObject *identities);

/* The same for a read by the client of a connection. */
int may_read(PyObject *connection, PyObject *acl);

/* The ACL that a create stores, as a tuple of its entries and its encoding. None if Python has to handle the create. */
PyObject *complete_acl(PyObject *access, const uint8_t *requested, Py_ssize_t size, PyObject *identities);

#endif
