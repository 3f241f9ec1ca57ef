"""The commands ``setquota``, ``listquota`` and ``delquota``. They write the same znodes under ``/zookeeper/quota`` as
Apache's."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.cli.shell.arguments import Option
from corral.cli.shell.errors import CommandError, UsageError
from corral.cli.shell.operands import check_path
from corral.cli.shell.shell import Command
from corral.client.errors import NoNodeError
from corral.subtrees.errors import SubtreeError
from corral.subtrees.quotas import QUOTA, Track, check_place, delete_quota, limits_path, usage_path, write_limits

if TYPE_CHECKING:
    from corral.cli.shell.arguments import Arguments
    from corral.cli.shell.shell import Shell

_KEYS: Final = {"n": "count", "b": "bytes", "N": "countHardLimit", "B": "byteHardLimit"}
"""The name in the data for each option."""


async def _set_quota(shell: Shell, arguments: Arguments) -> None:
    given = _given(arguments)
    if not given:
        raise UsageError(
            "Missing required option: [-n num soft quota, -b bytes soft quota, -N num hard quota, -B bytes hard quota]"
        )
    if not arguments.operands:
        raise UsageError
    path = arguments.operand(0)
    if path.startswith(QUOTA):
        raise CommandError(f"cannot set a quota under the path: {QUOTA}")
    value = arguments.integer(
        given, 0, "NumberFormatException happens when parsing the option value", bits=32 if given in "nN" else 64
    )
    if given in "nN" and value <= 0:
        raise CommandError("the num quota must be greater than zero")
    if given in "bB" and value < 0:
        raise CommandError("the bytes quota must be greater than or equal to zero")
    client = shell.client
    if await client.exists(check_path(path)) is None:
        raise CommandError(f"{path} does not exist.")
    try:
        await check_place(client, path)
        limits, usage = await write_limits(client, path, {_KEYS[given]: value})
    except SubtreeError as error:
        raise CommandError(str(error)) from None
    for line in _warnings(limits, usage):
        shell.output.result({"path": path, "warning": line}, line)
    shell.output.result({"path": path, "limits": limits.numbers})


def _warnings(limits: Track, usage: Track) -> list[str]:
    warnings = []
    for name, hard in (("count", "countHardLimit"), ("bytes", "byteHardLimit")):
        if any(-1 < limits[each] < usage[name] for each in (name, hard)):
            warnings.append(f"[Warning]: the {name} quota you create is less than the existing {name}:{usage[name]}")
    return warnings


async def _list_quota(shell: Shell, arguments: Arguments) -> None:
    path = check_path(arguments.operand(0))
    limits_at = limits_path(path)
    if not shell.output.as_json:
        shell.output.message(f"absolute path is {limits_at}")
    check_path(limits_at)
    value: dict[str, Any] = {"path": path}
    try:
        for name, what, at in (("limits", "quota", limits_at), ("usage", "stat", usage_path(path))):
            track = Track.parse((await shell.client.get(at)).data, at)
            value[name] = track.numbers
            if not shell.output.as_json:
                shell.output.result(None, f"Output {what} for {path} {track}")
    except NoNodeError:
        raise CommandError(f"quota for {path} does not exist.") from None
    except SubtreeError as error:
        raise CommandError(str(error)) from None
    shell.output.result(value)


async def _delete_quota(shell: Shell, arguments: Arguments) -> None:
    given = _given(arguments)
    path = check_path(arguments.operand(0))
    client = shell.client
    limits_at = check_path(limits_path(path))
    try:
        data = (await client.get(limits_at)).data
    except NoNodeError:
        shell.output.result({"error": f"Quota does not exist for {path}"}, f"Quota does not exist for {path}")
        shell.status = 1
        return
    if given:
        try:
            limits = Track.parse(data, limits_at)
        except SubtreeError as error:
            raise CommandError(str(error)) from None
        limits.numbers[_KEYS[given]] = -1
        await client.set(limits_at, limits.encode())
        shell.output.result({"path": path, "limits": limits.numbers})
        return
    await delete_quota(client, path)
    shell.output.result({"path": path, "limits": None})


def _given(arguments: Arguments) -> str:
    """The option that names a limit; ``""`` if there is none."""
    given = list(arguments.values)
    if len(given) > 1:
        raise UsageError(
            f"The option '{given[1]}' was specified but an option from this group has already been selected: "
            f"'{given[0]}'"
        )
    return given[0] if given else ""


def _options(value: str | None) -> tuple[Option, ...]:
    return (
        Option("n", "num soft quota", value=value),
        Option("b", "bytes soft quota", value=value),
        Option("N", "num hard quota", value=value),
        Option("B", "bytes hard quota", value=value),
    )


COMMANDS: Final = (
    Command(
        "setquota",
        "-n|-b|-N|-B val path",
        _set_quota,
        "Limit the number of znodes or bytes in a subtree.",
        options=_options("val"),
        operands=(0, 1),
    ),
    Command("listquota", "path", _list_quota, "Print the limits of a subtree and what it uses.", operands=(1, 1)),
    Command(
        "delquota",
        "[-n|-b|-N|-B] path",
        _delete_quota,
        "Lift one limit of a subtree, or all.",
        options=_options(None),
        operands=(1, 1),
    ),
)
