"""What consumer groups and streams groups have in common: the coordinator assigns, and members only send heartbeats.

Three epochs lead from a change to its effect. A change of members, subscriptions or topics raises the epoch of the
*group*. An assignor computes the target assignment, which then has this epoch. Each *member* comes to the target by
itself, at its heartbeats: first it gives up what others should have, then it gets what others have given up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import ClassVar, Final, Generic, TypeVar

from corral.kafka.groups.group import GroupContext, IncrementalGroup, unattended
from corral.kafka.groups.offsets.committed import CommittedOffsets
from corral.kafka.groups.reconciling import Item, MemberState, ReconcilingMember
from corral.kafka.groups.records import StoredRecord
from corral.kafka.protocol.errors import ErrorCode

_COMMIT_WITH_EPOCH: Final = 9
"""Members need at least this version of OffsetCommit."""
_BUSY_INTERVAL_MS: Final = 1000
_REVOCATION: Final = 0
"""Timer of a member that has to give something up. The timer of its session lacks this third part."""

Member = TypeVar("Member", bound=ReconcilingMember)  # type: ignore[type-arg]


class ReconcilingGroup(IncrementalGroup, Generic[Member, Item]):
    """The members of a group, and what each should have."""

    SETTINGS: ClassVar[str]
    """Begin of the names of the settings for groups of this kind."""

    def __init__(self, group_id: str, context: GroupContext, offsets: CommittedOffsets) -> None:
        super().__init__(group_id, context, offsets)
        self.epoch = 0
        self.assignment_epoch = 0
        self.members: dict[str, Member] = {}
        self.static: dict[str, str] = {}
        """Member ids by instance id."""
        self.target: dict[str, frozenset[Item]] = {}
        self._assigned_at_ms: int | None = None
        """When this coordinator has assigned, and the same by the wall clock, as it is stored."""
        self._assignment_timestamp = 0

    # What kinds of groups add

    def raise_epoch(self) -> StoredRecord:
        """Members, subscriptions or topics have changed. Returns the record of the group."""
        raise NotImplementedError

    def topics_have_changed(self) -> bool:
        """Whether the group needs a new epoch because of changes to topics."""
        raise NotImplementedError

    def assign(self, now_ms: int) -> list[StoredRecord]:
        """Compute the target assignment if it is out of date. Returns the records to write."""
        raise NotImplementedError

    def put_member(self, member: Member) -> None:
        """Add a member. Its id must not be in use."""
        self.members[member.member_id] = member
        if member.instance_id is not None:
            self.static[member.instance_id] = member.member_id
        self._take(member, (*member.assigned, *member.revoking))

    def remove_member(self, member: Member) -> list[StoredRecord]:
        """Forget a member. Returns the records that delete it, without those of the new epoch."""
        member_id = member.member_id
        del self.members[member_id]
        if member.instance_id is not None and self.static.get(member.instance_id) == member_id:
            del self.static[member.instance_id]
        self._release(member, (*member.assigned, *member.revoking))
        self.target.pop(member_id, None)
        self._cancel_timers(member_id)
        return []

    def _target_record(self, member_id: str) -> StoredRecord:
        raise NotImplementedError

    def _take(self, member: Member, items: Iterable[Item]) -> None:
        """The member has these now."""
        raise NotImplementedError

    def _release(self, member: Member, items: Iterable[Item]) -> None:
        """The member has given these up."""
        raise NotImplementedError

    def _is_free(self, item: Item, member: Member) -> bool:
        """Whether no other member has it."""
        raise NotImplementedError

    def _reachable_target(self, member: Member) -> frozenset[Item]:
        """What a member should have, without what it no longer asks for."""
        return self.target.get(member.member_id, frozenset())

    def _item_of(self, topic: str, partition: int) -> Item | None:
        """What a member must have to commit an offset of a partition."""
        raise NotImplementedError

    # What the group looks like from outside

    @property
    def state_name(self) -> str:
        if not self.members:
            return "Empty"
        if self.epoch > self.assignment_epoch:
            return "Assigning"
        is_settled = all(
            member.state is MemberState.STABLE and member.epoch == self.assignment_epoch
            for member in self.members.values()
        )
        return "Stable" if is_settled else "Reconciling"

    @property
    def member_count(self) -> int:
        return len(self.members)

    # Members

    def replace_member(self, old: Member, member_id: str) -> list[StoredRecord]:
        """A static member is back under another id: it gets what the old one had, and its target."""
        target = self.target.get(old.member_id, frozenset())
        records = self.remove_member(old)
        old.member_id = member_id
        self.put_member(old)
        self.target[member_id] = target
        records.append(self._target_record(member_id))
        return records

    def reconcile(self, member: Member, owned: frozenset[Item] | None, now_ms: int) -> bool:
        """Bring a member closer to its target. Whether anything has changed."""
        before = member.assigned.keys() | member.revoking.keys()
        target = self._reachable_target(member)
        if not member.reconcile(target, self._target_epoch, owned, lambda one: self._is_free(one, member)):
            return False
        after = member.assigned.keys() | member.revoking.keys()
        self._release(member, before - after)
        self._take(member, after - before)
        timer = (self.group_id, member.member_id, _REVOCATION)
        if member.state is MemberState.UNREVOKED:
            if not self._context.timers.is_running(timer):
                self._start_revocation_timer(member, now_ms)
        else:
            self._context.timers.cancel(timer)
        return True

    @property
    def _target_epoch(self) -> int:
        return self.assignment_epoch

    def heartbeat_interval_ms(self, member: Member, now_ms: int) -> int:
        """When the member should ask again: soon, while something is moving or other members may still arrive."""
        interval_ms = self._setting("heartbeat.interval.ms")
        is_settled = member.state is MemberState.STABLE and member.epoch == self.epoch
        if is_settled and (self._assigned_at_ms is None or now_ms >= self._assigned_at_ms + interval_ms):
            return interval_ms
        return min(interval_ms, _BUSY_INTERVAL_MS)

    def _setting(self, name: str) -> int:
        return self._context.settings.number(self.group_id, self.SETTINGS + name)

    # Time

    def keep_alive(self, member: Member, now_ms: int) -> None:
        """Restart the session timeout of a member."""
        deadline_ms = now_ms + self._session_timeout_ms(member)
        self._context.timers.start((self.group_id, member.member_id), deadline_ms, self._expiry_of(member))

    def _session_timeout_ms(self, member: Member) -> int:
        return self._setting("session.timeout.ms")

    def _start_revocation_timer(self, member: Member, now_ms: int) -> None:
        self._context.timers.start(
            (self.group_id, member.member_id, _REVOCATION),
            now_ms + max(member.rebalance_timeout_ms, 0),
            self._expiry_of(member),
        )

    def _expiry_of(self, member: Member) -> Callable[[int], None]:
        def expire(now_ms: int) -> None:
            if self.members.get(member.member_id) is member:
                self.save([*self.remove_member(member), self.raise_epoch()], unattended)
                self._context.member_left(self, now_ms)

        return expire

    def start_timers(self, now_ms: int) -> None:
        for member in self.members.values():
            self.keep_alive(member, now_ms)
            if member.state is MemberState.UNREVOKED:
                self._start_revocation_timer(member, now_ms)

    def stop(self, error: ErrorCode) -> None:
        for member_id in self.members:
            self._cancel_timers(member_id)

    def _cancel_timers(self, member_id: str) -> None:
        for timer in ((), (_REVOCATION,)):
            self._context.timers.cancel((self.group_id, member_id, *timer))

    # Committed offsets

    def check_commit(
        self, member_id: str, instance_id: str | None, epoch: int, now_ms: int, *, version: int, is_transactional: bool
    ) -> ErrorCode:
        if epoch < 0 and not self.members:
            # A consumer that chose its partitions itself may have given itself an id.
            return ErrorCode.NONE
        if epoch < 0 and is_transactional and not member_id and instance_id is None:
            return ErrorCode.NONE
        member = self.members.get(member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if not is_transactional and version < _COMMIT_WITH_EPOCH:
            return ErrorCode.UNSUPPORTED_VERSION
        # An older epoch may do: see check_partition.
        return ErrorCode.NONE if epoch <= member.epoch else ErrorCode.STALE_MEMBER_EPOCH

    def checks_partitions(self, member_id: str, epoch: int) -> bool:
        member = self.members.get(member_id)
        return member is not None and epoch != member.epoch

    def check_partition(self, member_id: str, epoch: int, topic: str, partition: int) -> ErrorCode:
        member = self.members[member_id]
        item = self._item_of(topic, partition)
        since = None if item is None else member.assigned.get(item, member.revoking.get(item))
        # A member that does not know its new epoch yet may still commit what it has read since it got the partition.
        return ErrorCode.NONE if since is not None and epoch >= since else ErrorCode.STALE_MEMBER_EPOCH

    def check_fetch(self, member_id: str | None, epoch: int) -> ErrorCode:
        if not member_id and epoch < 0:
            return ErrorCode.NONE
        member = self.members.get(member_id or "")
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE if epoch == member.epoch else ErrorCode.STALE_MEMBER_EPOCH
