"""What to write in place of kazoo's names and calls. :mod:`corral.client.kazoo_hints` puts it into error messages.

Each text continues the sentence "Instead of kazoo's ..., use". A class has the entries of its bases, too.
"""

from __future__ import annotations

from typing import Final

_CONNECT: Final = "corral.sync.connect(hosts, session_timeout=10)"
_CACHE: Final = "cache = zk.cache(path); cache.on_change(f); cache.start()"
_WATCHER: Final = f"{_CACHE}. f gets a Change, and its result is ignored: cache.close() ends the calls"
_PARTY: Final = "recipes.Registration(zk, path, name).start() to join, and recipes.Members(zk, path).start() to list"
_LEASE: Final = "recipes.Lease(zk, path, seconds).take(), which returns whether the caller has the lease"
_RETRY: Final = "zk.persist(lambda: ...), which repeats a call after ConnectionLoss"
_CANCEL: Final = "a corral.sync.CancelScope around the call, and scope.cancel(); with asyncio, cancel the task"
_ASYNC: Final = "the asyncio client of corral.connect, whose calls return awaitables; or a thread for each call"
_STATES: Final = "State.CONNECTING, CONNECTED, CONNECTED_READ_ONLY, SUSPENDED, LOST and CLOSED"
_ACL: Final = 'Acl(scheme, id, "cdrwa"), with the first letters of the permissions'
_TLS: Final = "connect(..., ssl=context) with an ssl.SSLContext"
_WORDS: Final = "a socket of your own, or the server's admin port: this client sends no four-letter words"
_TESTING: Final = "corral.testing.Server or Ensemble, or the pytest fixture zookeeper"

_RECIPES: Final = {
    "Barrier": "recipes.Barrier(zk, path)",
    "ChildrenWatch": f"{_WATCHER}. cache.children(path) has the names",
    "Counter": "recipes.Counter(zk, path)",
    "DataWatch": _WATCHER,
    "DoubleBarrier": "recipes.DoubleBarrier(zk, path, count)",
    "Election": "recipes.Election(zk, path, identifier)",
    "Lock": "recipes.Lock(zk, path, identifier)",
    "LockingQueue": "recipes.LockingQueue(zk, path)",
    "MultiNonBlockingLease": f"a path for each lease, and {_LEASE}",
    "NonBlockingLease": _LEASE,
    "Party": _PARTY,
    "Queue": "recipes.Queue(zk, path), or recipes.PriorityQueue",
    "ReadLock": "recipes.ReadLock(zk, path, identifier)",
    "Semaphore": "recipes.Semaphore(zk, path, permits, identifier)",
    "SetPartitioner": "recipes.ColdStandby or HotStandby",
    "ShallowParty": _PARTY,
    "WriteLock": "recipes.WriteLock(zk, path, identifier)",
}

_RENAMED_ERRORS: Final = {
    "AuthFailedException": "AuthFailedError",
    "BadArgumentsException": "BadArgumentsError",
    "BadVersionException": "BadVersionError",
    "CancelledError": "asyncio.CancelledError",
    "ConfigurationError": "ValueError",
    "ConnectionClosedError": "ClientClosedError",
    "ConnectionDropped": "ConnectionLoss",
    "ConnectionLossException": "ConnectionLoss",
    "InvalidACLError": "InvalidAclError",
    "InvalidACLException": "InvalidAclError",
    "KazooException": "KeeperError; ClientClosedError and TimeoutError are not among its subclasses",
    "KazooTimeoutError": "ConnectionLoss for start(), and TimeoutError for recipes",
    "LockTimeout": "TimeoutError",
    "NoAuthException": "NoAuthError",
    "NoChildrenForEphemeralsException": "NoChildrenForEphemeralsError",
    "NoNodeException": "NoNodeError",
    "NodeExistsException": "NodeExistsError",
    "NotEmptyException": "NotEmptyError",
    "NotReadOnlyCallError": "NotReadOnlyError",
    "ReconfigInProcessError": "ReconfigInProgressError",
    "RolledBackError": "TransactionError, which commit() raises",
    "RuntimeInconsistency": "RuntimeInconsistencyError",
    "RuntimeInconsistencyException": "RuntimeInconsistencyError",
    "SASLException": "AuthFailedError",
    "SessionClosedRequireSaslError": "AuthenticationRequiredError",
    "SessionExpiredError": "SessionExpired",
    "SessionExpiredException": "SessionExpired",
    "ThrottledOpError": "ThrottledError",
    "UnimplementedException": "UnimplementedError",
    "WriterNotClosedException": "ClientClosedError",
    "ZookeeperError": "KeeperError",
    "ZookeeperStoppedError": "ClientClosedError",
}
_RARE_ERRORS: Final = (
    "APIError",
    "ApiErrorException",
    "DataInconsistency",
    "DataInconsistencyException",
    "InvalidCallbackError",
    "InvalidCallbackException",
    "MarshallingError",
    "MarshallingErrorException",
    "OperationTimeoutError",
    "OperationTimeoutException",
    "RequestTimeoutError",
    "SessionMovedError",
    "SystemErrorException",
    "SystemZookeeperError",
    "UnknownSessionError",
)

NAMES: Final = {
    **_RECIPES,
    **_RENAMED_ERRORS,
    **dict.fromkeys(_RARE_ERRORS, "KeeperError, and compare its code with an ErrorCode"),
    **dict.fromkeys(("KazooRetry", "ForceRetryError", "RetryFailedError", "InterruptedError"), _RETRY),
    **dict.fromkeys(("ACL", "Id", "Permissions", "make_acl"), _ACL),
    **dict.fromkeys(("KazooState", "KeeperState"), _STATES),
    **dict.fromkeys(("KazooTestCase", "KazooTestHarness"), _TESTING),
    **dict.fromkeys(
        ("SequentialThreadingHandler", "SequentialGeventHandler", "SequentialEventletHandler"),
        "no handler: corral.sync.connect works with threads and with gevent, but not with eventlet",
    ),
    "ANYONE_ID_UNSAFE": 'Acl("world", "anyone", permissions)',
    "AUTH_IDS": 'Acl("auth", "", permissions)',
    "CREATOR_ALL_ACL": "CREATOR",
    "EventType": "EventKind.CREATED, DELETED, DATA_CHANGED, CHILDREN_CHANGED and LOST",
    "KazooClient": _CONNECT,
    "NodeData": "Znode, which has data and stat",
    "OPEN_ACL_UNSAFE": "OPEN",
    "PartitionState": _RECIPES["SetPartitioner"],
    "PatientChildrenWatch": "zk.follow(path), and wait until no change has come for a while",
    "READ_ACL_UNSAFE": "READ_ONLY",
    "TransactionRequest": "zk.transaction()",
    "TreeCache": "zk.cache(path)",
    "TreeEvent": "Change, whose kind is ChangeKind.PUT, UPDATE, REMOVE or RESYNCHRONISED",
    "WatchedEvent": "WatchEvent",
    "ZnodeStat": "Stat",
    "make_digest_acl": 'Acl.digest(user, password, "cdrwa")',
    "make_digest_acl_credential": "Acl.digest(user, password).id",
}
"""Names in kazoo's modules."""

_WITH_ASYNC: Final = (
    "add_auth create delete ensure_path exists get get_acls get_children reconfig set set_acls start sync"
)

ATTRIBUTES: Final = {
    "Client": {
        **_RECIPES,
        **{f"{name}_async": _ASYNC for name in _WITH_ASYNC.split()},
        **dict.fromkeys(("ca", "certfile", "check_hostname", "keyfile", "keyfile_password"), _TLS),
        **dict.fromkeys(("use_ssl", "verify_certs"), _TLS),
        **{name: f"settings.{name}" for name in ("auth_data", "chroot", "default_acl", "read_only")},
        **dict.fromkeys(("command", "server_version"), _WORDS),
        "add_listener": "on_state(f). The result of f is ignored: off_state(f) ends the calls",
        "client_id": "(zk.session.id, zk.session.password)",
        "client_state": "state",
        "ensure_path": "ensure(path)",
        "get_acls": "get_acl(path)",
        "handler": "threading or gevent directly",
        "hosts": "settings.addresses",
        "logger": 'logging.getLogger("corral.client")',
        "randomize_hosts": "connect(..., random=Random(seed)): the order is always random",
        "remove_listener": "off_state(f)",
        "restart": "close() and start() of the blocking client",
        "retry": _RETRY,
        "set_acls": "set_acl(path, acl, version=)",
        "set_hosts": "a new client, or host names: they are looked up again at each attempt",
        "state_listeners": "on_state(f) and off_state(f)",
        "stop": "close()",
        "unchroot": "the path as it is: no result contains the chroot",
    },
    "Transaction": {
        "commit_async": _ASYNC,
        "committed": "results, which is filled by a successful commit",
        "operations": "len(transaction)",
        "set_data": "set(path, data, version=)",
    },
    "Stat": {
        "acl_version": "aversion",
        "children_count": "num_children",
        "children_version": "cversion",
        "creation_transaction_id": "czxid",
        "dataLength": "data_length",
        "ephemeralOwner": "ephemeral_owner",
        "last_modified": "mtime / 1000, or the datetime modified",
        "last_modified_transaction_id": "mzxid",
        "numChildren": "num_children",
        "owner_session_id": "ephemeral_owner, which is 0 for a persistent znode",
    },
    "Acl": dict.fromkeys(("acl_list", "perms"), 'permissions, which are letters such as "cdrwa"'),
    "WatchEvent": {"state": "zk.state", "type": f"kind, which is one of {NAMES['EventType']}"},
    "Change": {"event_data": "path and znode", "event_type": "kind, a ChangeKind"},
    "Znode": {"path": "the path that was read, or that of the Change"},
    "Cache": {
        "get_children": "children(path)",
        "get_data": "get(path)",
        "listen": "on_change(f)",
        "listen_fault": "changes(), which raises the error that has ended the cache",
    },
    "Contender": {
        "cancel": _CANCEL,
        "is_acquired": "is_held",
        "release": "held = lock.acquire(), and then held.release(); or a with block",
    },
    "Semaphore": {"lease_holders": "holders()", "max_leases": "permits"},
    "DoubleBarrier": {"num_clients": "count", "participating": "the end of enter(), which raises if it fails"},
    "AtomicValue": {
        "post_value": "add(amount).after",
        "pre_value": "add(amount).before",
        "value": "get().value",
    },
    "Lease": {"obtained": "the result of take()"},
    "BaseQueue": {
        "get": "take_now(), which returns None if the queue is empty; take() waits for an item",
        "put_all": "put_many(items)",
    },
    "LockingQueue": {
        "consume": "item.ack()",
        "get": "item = queue.take(timeout=), which raises TimeoutError; item.data has the bytes",
        "holds_lock": "item.is_held",
        "release": "item.release()",
    },
    "Members": dict.fromkeys(("join", "leave"), _PARTY),
    "Registration": {"join": "start()", "leave": "close()", "participating": "is_registered"},
}
"""Attributes and methods that only kazoo's objects have, by the name of the class here."""

_LOCK: Final = "(zk, path, identifier, dialect=). Locks see the claims of kazoo and Curator without extra_lock_patterns"

CALLS: Final = {
    "connect": {
        "connect": "connect(hosts, session_timeout=, connect_timeout=, read_only=, auth_data=, client_id=, "
        "default_acl=, ssl=SSLContext, login=Login(user, password), backoff_first=, backoff_max=). "
        "There are no handlers, loggers or retry policies to pass"
    },
    "Client": {
        "__init__": _CONNECT,
        "create": "create(path, data, acl=, ephemeral=, sequential=, parents=). The result always has .stat",
        "delete": "delete(path, version=), or delete_tree(path) for recursive=True",
        "ensure": "ensure(path, acl=)",
        "exists": "exists(path, watch=)",
        "get": "get(path, watch=)",
        "get_children": "get_children(path, watch=), or get_listing(path) for include_data=True",
        "persist": "persist(lambda: function(arguments))",
        "reconfig": "reconfig(joining=, leaving=) or reconfig(members=), with from_version=",
        "set": "set(path, data, version=)",
        "set_acl": "set_acl(path, acl, version=)",
        "start": "connect(..., connect_timeout=), and start() without arguments",
        "watch": "watch(path, callback=f).start()",
    },
    "Transaction": {
        "check": "check(path, version=)",
        "create": "create(path, data, acl=, ephemeral=, sequential=)",
        "delete": "delete(path, version=)",
        "set": "set(path, data, version=)",
    },
    "Contender": {
        "acquire": "acquire(timeout=), which raises TimeoutError, or try_acquire() for blocking=False. "
        "Claims are always ephemeral"
    },
    **{name: {"__init__": name + _LOCK} for name in ("Lock", "ReadLock", "WriteLock")},
    "Semaphore": {"__init__": _RECIPES["Semaphore"]},
    "Election": {"run": "run(lambda held: function(arguments))"},
    "DoubleBarrier": {"__init__": "DoubleBarrier(zk, path, count, name=)"},
    "Counter": {"__init__": "Counter(zk, path, start), with layout=Layout.INT32 for support_curator=True"},
    "Lease": {"__init__": _LEASE},
    "Queue": {"put": "put(item), or a PriorityQueue for put(item, priority)"},
    "PriorityQueue": {"put": "put(item, priority)"},
    "LockingQueue": {"put": "put(item, priority)", "take": "take(timeout=)"},
}
"""Calls whose arguments differ from kazoo's."""

OPERATORS: Final = {
    "AtomicValue": {"__add__": ("+=", "add(amount)"), "__sub__": ("-=", "add(-amount)")},
    "BaseQueue": {"__len__": ("len()", "size()")},
    "Watch": {"__call__": ("decorator", CALLS["Client"]["watch"])},
    "Cache": {"__call__": ("decorator", _CACHE)},
    "Follower": {"__call__": ("decorator", _CACHE)},
}
"""Special methods that only kazoo's objects have, with the way in which a program uses them."""
