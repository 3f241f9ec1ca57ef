"""An asyncio client of Corral and of Apache ZooKeeper: :func:`connect`."""

from typing import TYPE_CHECKING

from corral.client.cache import Cache
from corral.client.client import Client, connect
from corral.client.errors import (
    AuthenticationRequiredError,
    AuthFailedError,
    BadArgumentsError,
    BadVersionError,
    ClientClosedError,
    ConnectionLoss,
    EphemeralOnLocalSessionError,
    ErrorCode,
    InvalidAclError,
    KeeperError,
    NewConfigNoQuorumError,
    NoAuthError,
    NoChildrenForEphemeralsError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    NotReadOnlyError,
    NotSent,
    NoWatcherError,
    QuotaExceededError,
    ReconfigDisabledError,
    ReconfigInProgressError,
    ReplyTooLargeError,
    RequestTooLargeError,
    RuntimeInconsistencyError,
    SessionExpired,
    ThrottledError,
    TransactionError,
    UnimplementedError,
)
from corral.client.follow import Follower
from corral.client.kazoo_hints import refuse_name
from corral.client.results import (
    CREATOR,
    DEFAULT_ACL,
    NULL,
    OPEN,
    READ_ONLY,
    AccessList,
    Acl,
    Created,
    Identity,
    Listing,
    Stat,
    Znode,
)
from corral.client.security import KerberosLogin, Login
from corral.client.states import Session, State
from corral.client.subtree import Change, ChangeKind
from corral.client.transaction import Transaction
from corral.client.watch import Watch
from corral.client.watches import EventKind, WatchEvent
from corral.jute.keeper import KeeperFeature
from corral.jute.ops import WatcherType

__all__ = [
    "CREATOR",
    "DEFAULT_ACL",
    "NULL",
    "OPEN",
    "READ_ONLY",
    "AccessList",
    "Acl",
    "AuthFailedError",
    "AuthenticationRequiredError",
    "BadArgumentsError",
    "BadVersionError",
    "Cache",
    "Change",
    "ChangeKind",
    "Client",
    "ClientClosedError",
    "ConnectionLoss",
    "Created",
    "EphemeralOnLocalSessionError",
    "ErrorCode",
    "EventKind",
    "Follower",
    "Identity",
    "InvalidAclError",
    "KeeperError",
    "KeeperFeature",
    "KerberosLogin",
    "Listing",
    "Login",
    "NewConfigNoQuorumError",
    "NoAuthError",
    "NoChildrenForEphemeralsError",
    "NoNodeError",
    "NoWatcherError",
    "NodeExistsError",
    "NotEmptyError",
    "NotReadOnlyError",
    "NotSent",
    "QuotaExceededError",
    "ReconfigDisabledError",
    "ReconfigInProgressError",
    "ReplyTooLargeError",
    "RequestTooLargeError",
    "RuntimeInconsistencyError",
    "Session",
    "SessionExpired",
    "Stat",
    "State",
    "ThrottledError",
    "Transaction",
    "TransactionError",
    "UnimplementedError",
    "Watch",
    "WatchEvent",
    "WatcherType",
    "Znode",
    "connect",
]

if not TYPE_CHECKING:

    def __getattr__(name):
        refuse_name(__name__, name)
