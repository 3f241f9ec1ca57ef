# What the C extension offers. The docstrings are in native/.
# After a change here, run `python -m tools.native_border`.

from collections.abc import Callable, Iterable, Sequence
from ssl import SSLSocket
from typing import Any, Literal, Protocol, TypeAlias, final, type_check_only

from corral.jute.ops import EventType
from corral.kafka.groups.offsets.committed import CommittedOffset
from corral.kafka.log.cleaner.key_offsets import Kept
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.producer_state.producers import Producer, Producers
from corral.kafka.log.results import Appended
from corral.kafka.log.segment import Found
from corral.kafka.protocol.partitions import PartitionKey
from corral.kafka.quotas.throttling import Throttling
from corral.kafka.records.batch import Record
from corral.kafka.records.budget import Budget
from corral.kafka.records.summary import Summary
from corral.kafka.replication.fetch_messages import FetchedRecords
from corral.kafka.replication.fetcher import Fetcher
from corral.kafka.replication.partition import Partition
from corral.kafka.server.coordinators.offset_commits import CommitContext
from corral.kafka.server.fetch.codec import FetchData, FetchedPartition, Wanted
from corral.kafka.server.fetch.context import FetchContext
from corral.kafka.server.fetch.handler import Fetch
from corral.kafka.server.fetch.reader import FetchReader
from corral.kafka.server.fetch.sessions import FetchSession, Position
from corral.kafka.server.metrics.traffic import Traffic
from corral.kafka.server.network.connection import Connection as KafkaConnection
from corral.kafka.server.network.connection import PendingResponse
from corral.kafka.server.network.output import Part
from corral.kafka.server.produce.context import ProduceContext
from corral.kafka.server.produce.handler import Unfinished
from corral.mysql.binlog.events import Header
from corral.system.disk.filesystem import Data
from corral.zookeeper.quorum.forwarded_writes import ForwardedWrites
from corral.zookeeper.quorum.packets import RawPacket
from corral.zookeeper.server.connection import Connection
from corral.zookeeper.server.pipeline import WritePipeline
from corral.zookeeper.server.sessions import Session, SessionTracker
from corral.zookeeper.server.write_target import Writes
from corral.zookeeper.tree.datatree import DataTree
from corral.zookeeper.tree.watches import WatchTables

_Entries: TypeAlias = list[tuple[int, bytes]]
_Results: TypeAlias = list[tuple[Position, FetchedPartition]]
_Pairs: TypeAlias = Sequence[tuple[bytes | None, bytes | None]]

@final
class _DiskThread:
    @property
    def descriptor(self) -> int: ...
    @property
    def busy(self) -> bool: ...
    def submit(self, descriptor: int, data: bytes, position: int, /) -> None: ...
    def wait(self, timeout_s: float, /) -> bool: ...
    def result(self) -> tuple[int, bool, int]: ...
    def close(self) -> None: ...

@final
class _Stream:
    def __init__(self, socket: int, /) -> None: ...
    def has_pending(self) -> bool: ...
    def fill(self, buffer: memoryview, awaited: int, /) -> tuple[int, int]: ...
    def take(self) -> tuple[bytes, int]: ...
    def send(self, data: Data, /) -> int: ...
    def recall(self) -> None: ...

@final
class _Threads:
    def __init__(self, bulk_bytes: int, busy_cores: float, /) -> None: ...
    def set_limits(self, network: int, io: int, descriptors: int, /) -> None: ...
    def wants(self, size: int, /) -> bool: ...
    def receive(
        self,
        stream: _Stream,
        buffer: memoryview,
        start: int,
        end: int,
        frame_bytes_max: int,
        inspects: bool,
        done: Callable[[int, object], None],
        /,
    ) -> bool: ...
    def send(self, stream: _Stream, parts: Sequence[Part], done: Callable[[int, int, bytes, int], None], /) -> bool: ...
    def fileno(self) -> int: ...
    def take_finished(self) -> list[tuple[Callable[..., None], tuple[object, ...]]]: ...
    def counts(self) -> tuple[int, ...]: ...
    def close(self) -> None: ...

@final
class _ClientSockets:
    def __init__(self, context: object, longest_frame: int, /) -> None: ...
    @property
    def descriptor(self) -> int: ...
    def add(self, descriptor: int, connection: object, /) -> None: ...
    def discard(self, descriptor: int, /) -> None: ...
    def serve_ready(self) -> None: ...
    def close(self) -> None: ...

class _ZnodeTable:
    def get(self, path: bytes, default: object = None, /) -> Any: ...

@final
class _KeyOffsets:
    def __init__(self, secret: bytes, /) -> None: ...
    def __len__(self) -> int: ...
    def set(self, key: bytes, offset: int, /) -> None: ...
    def is_older(self, key: bytes, offset: int, /) -> bool: ...
    def note(self, data: Data, count: int, base_offset: int, /) -> bool: ...
    def keep(self, data: Data, count: int, base_offset: int, end: int, drops_tombstones: bool, /) -> Kept | None: ...
    def note_batches(self, descriptor: int, position: int, size: int, dirty: int, limit: int, /) -> tuple[int, int]: ...
    def keep_batches(self, descriptor: int, position: int, size: int, end: int, stop: int, /) -> tuple[int, bytes]: ...

@final
class _Layout:
    def __init__(self, cls: type, is_flexible: bool, fields: tuple[tuple[object, ...], ...], /) -> None: ...
    def decode(self, data: Data, position: int, /) -> Any: ...
    def encode(self, structure: object, /) -> bytes | None: ...

# The module itself. It may be missing, and only a class can be part of an optional type.
@type_check_only
class Extension(Protocol):
    INTERFACE: str

    # native/common

    def use_class(self, name: str, cls: type, /) -> None: ...
    def is_cached(self, descriptor: int, size: int, position: int, step: int, /) -> bool: ...
    def is_path_cached(self, path: object, /) -> bool: ...
    def frame_entries(self, entries: list[bytes], /) -> bytes: ...
    def tls_wrap_socket(self, wrap: Callable[[], SSLSocket], /) -> tuple[SSLSocket, _Stream | None]: ...

    DiskThread: type[_DiskThread]
    Stream: type[_Stream]

    # native/threads

    Threads: type[_Threads]

    # native/zookeeper

    ZnodeTable: type[_ZnodeTable]

    def encode_znodes(self, tree: DataTree, paths: list[bytes], zxid: int, /) -> bytes: ...
    def use_event_type(self, cls: type[EventType], /) -> None: ...
    def use_open_acl(self, acl: tuple[object, ...], encoded: bytes, /) -> None: ...
    def use_session_tracker(self, cls: type[SessionTracker], /) -> None: ...
    def use_forwarding_objects(
        self, deque: type, encode_identities: Callable[[tuple[tuple[str, str], ...]], bytes], /
    ) -> None: ...
    def serve(
        self,
        connection: Connection,
        pipeline: Writes,
        data: bytes,
        position: int,
        budget: int,
        outstanding: int,
        limit: int,
        longest: int,
        /,
    ) -> tuple[int, int, int, int, int]: ...
    def forward(
        self,
        pipeline: WritePipeline,
        sessions: dict[int, Session],
        packets: list[RawPacket],
        index: int,
        learner: object,
        /,
    ) -> tuple[int, int]: ...
    def apply(self, pipeline: WritePipeline, batch: list[Any], index: int, now_ms: int, digests: bool, /) -> int: ...
    def apply_entry(self, tree: DataTree, zxid: int, entry: bytes, /) -> tuple[int, int, int, int, bytes] | None: ...
    def apply_run(
        self, writes: ForwardedWrites, tree: DataTree, entries: _Entries, index: int, watches: WatchTables, /
    ) -> int: ...
    def flush(self, connection: Connection, /) -> bool: ...
    def flush_all(self, connections: dict[Connection, None], /) -> None: ...
    def pack_bare(self, kind: int, zxids: list[int], /) -> bytes: ...
    def pack_transactions(self, kind: int, entries: _Entries, /) -> bytes: ...
    def split_packets(
        self, packets: list[RawPacket], data: bytes, position: int, longest: int, encoded: bytes, identities: object, /
    ) -> int: ...
    def sort_packets(self, packets: list[RawPacket], index: int, proposals: _Entries, commits: list[int], /) -> int: ...
    def count_whole(self, proposals: _Entries, index: int, last_zxid: int, /) -> int: ...

    ClientSockets: type[_ClientSockets]

    # native/records

    def uninitialized(self, size: int, /) -> bytearray: ...
    def summarize_records(self, data: Data, count: int, base_timestamp: int, /) -> Summary | None: ...
    def find_since(
        self, data: Data, count: int, timestamp_delta: int, offset_delta: int, /
    ) -> tuple[int, int] | Literal[False] | None: ...
    def scan(
        self, descriptor: int, start: int, size: int, offset: int, limit: int, /
    ) -> Found | Literal[False] | None: ...
    def keyed_batch(
        self, records: _Pairs, timestamp: int, attributes: int, producer_id: int, epoch: int, sequence: int, /
    ) -> bytearray | None: ...
    def index_batches(
        self,
        descriptor: int,
        position: int,
        end: int,
        base_offset: int,
        next_offset: int,
        limit: int,
        interval: int,
        unindexed: int,
        largest: tuple[int, int],
        last_timestamp: int,
        /,
    ) -> tuple[int, int, int, tuple[int, int], bytes, bytes]: ...
    def skip_leader_epoch(self, descriptor: int, position: int, end: int, epoch: int, /) -> int: ...
    def skip_right_timestamps(
        self, descriptor: int, position: int, end: int, until: int, largest: int, /
    ) -> tuple[int, int]: ...

    KeyOffsets: type[_KeyOffsets]

    Layout: type[_Layout]

    # native/broker

    def use_broker_objects(self, **objects: object) -> None: ...
    def use_committed_offset(self, cls: type[CommittedOffset], /) -> None: ...
    def connection_methods(
        self,
    ) -> tuple[Any, Any]: ...
    def send_response(self, response: PendingResponse, parts: Sequence[Part], /) -> bool: ...
    def flush_late(self, connection: KafkaConnection, /) -> None: ...
    def charge_below_limit(
        self, quotas: Throttling, key: str, principal: str, client_id: str, amount: float, /
    ) -> bool: ...
    def produce(
        self, context: ProduceContext, connection: KafkaConnection, data: memoryview, start: int, end: int, /
    ) -> int: ...
    def append_admitted(
        self, context: ProduceContext, connection: KafkaConnection, data: Data, /
    ) -> Unfinished | None: ...
    def append(
        self,
        log: PartitionLog,
        batch: Data,
        leader_epoch: int,
        now_ms: int,
        is_of_client: bool,
        transaction_version: int,
        budget: Budget | None,
        /,
    ) -> Appended | None: ...
    def append_records(self, replica: Partition, records: _Pairs, now_ms: int, /) -> int: ...
    def append_markers(
        self,
        topics: dict[str, dict[int, Partition]],
        keys: list[PartitionKey],
        batch: bytearray,
        must_raise_epoch: bool,
        wait: Callable[[PartitionKey, Partition, int], object],
        /,
    ) -> list[PartitionKey]: ...
    def note_appended(self, partition: Partition, /) -> None: ...
    def commit_offsets(
        self,
        context: CommitContext,
        otherwise: Callable[[KafkaConnection, memoryview, int, int], bool],
        connection: KafkaConnection,
        data: memoryview,
        start: int,
        end: int,
        /,
    ) -> bool: ...
    def fetch(
        self, context: FetchContext, connection: KafkaConnection, data: memoryview, start: int, end: int, /
    ) -> bool: ...
    def look_again(self, fetch: Fetch, /) -> None: ...
    def read_fetch_request(self, data: Data, position: int, version: int, /) -> FetchData | None: ...
    def read_partitions(self, reader: FetchReader, positions: Iterable[Position], /) -> bool: ...
    def build_fetch_response(
        self,
        head: bytes,
        partitions: Sequence[FetchedPartition],
        version: int,
        throttle_ms: int,
        error: int,
        session_id: int,
        /,
    ) -> list[Part]: ...
    def count_fetched(self, traffic: Traffic, results: _Results, is_follower: bool, /) -> None: ...
    def move_positions(self, session: FetchSession, partitions: list[Wanted], /) -> None: ...
    def watch_results(self, session: FetchSession, results: _Results, /) -> None: ...
    def select_results(self, session: FetchSession, results: _Results, /) -> list[FetchedPartition]: ...
    def unwatch_positions(self, session: FetchSession, /) -> None: ...
    def write_incremental_fetch(self, fetcher: Fetcher, version: int, replica: tuple[int, int], /) -> bytes: ...
    def read_fetched_topics(self, data: Data, position: int, version: int, /) -> list[FetchedRecords] | None: ...
    def replicate_fetched(self, fetcher: Fetcher, partitions: list[FetchedRecords], /) -> None: ...
    def replay_producers(
        self, producers: Producers, cls: type[Producer], descriptor: int, position: int, end: int, /
    ) -> tuple[int, bytes]: ...
    def note_newest(
        self, data: Data, cls: type[Record], committed: dict[Any, Any], undecided: dict[Any, Any], /
    ) -> int: ...
    def bytes_below(self, data: Data, offset: int, /) -> int: ...

    # native/mysql

    def use_binlog_objects(
        self, header: type[Header], rows_types: bytes, errors: tuple[type[Exception], ...], /
    ) -> None: ...
    def read_binlog_batch(
        self,
        data: bytes,
        start: int,
        end: int,
        by_gtids: bool,
        has_checksums: bool,
        file: str,
        tables: dict[Any, Any],
        layouts: dict[Any, Any],
        map_table: Callable[..., object],
        decode_rows: Callable[..., object],
        /,
    ) -> tuple[list[Any], int, int, int]: ...
    def read_binlog_rows(
        self,
        steps: bytes,
        arguments: tuple[object, ...],
        columns: int,
        read_damaged: Callable[[bytes, int, int], list[Any]],
        event: bytes,
        start: int,
        end: int,
        /,
    ) -> list[Any]: ...
    def pack_bulk_rows(self, rows: Sequence[tuple[object, ...]], /) -> list[bytes]: ...
    def read_result_rows(self, parsers: tuple[object, ...], data: bytes, position: int, rows: list[Any], /) -> int: ...

    # timeline/known_fields.c
    def scan_known_fields(
        self,
        values: tuple[bytes | None, ...],
        timestamps: tuple[int, ...],
        fields: tuple[tuple[str, int], ...],
        skips_unknown: bool,
        /,
    ) -> tuple[object, list[int], int]: ...
    def arrow_stream(self, batch: object, /) -> object: ...
