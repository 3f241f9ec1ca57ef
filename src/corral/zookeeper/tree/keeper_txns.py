"""How Keeper's writes stand in a transaction: as a multi of Apache's records.

One such write may be no record or many, and the client's member builds the response from the transaction alone. So a
*label* comes first: a check, which no server evaluates when it applies it. The label's path is
``/zookeeper//OPERATION/single|multi/PATH``, and its version is the number of records that belong to it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.jute.keeper import KeeperOp
from corral.jute.ops import CHECK
from corral.jute.records import MultiHeader, PathResponse, PathVersionRequest, SubTxn

if TYPE_CHECKING:
    from collections.abc import Sequence

_LABEL: Final = b"/zookeeper//"
"""No client can check a path with an empty element. The C extension leaves everything below /zookeeper to Python."""
_END: Final = MultiHeader(-1, True, -1).to_bytes()


def label(op: int, path: bytes, records: int, *, is_single: bool) -> SubTxn:
    """The label of a write. ``is_single``: the request was not a multi."""
    name = b"%b%d/%b%b" % (_LABEL, op, b"single" if is_single else b"multi", path)
    return SubTxn(CHECK, PathVersionRequest(name, records).to_bytes())


# Bypassed by C
def response_of(txns: Sequence[SubTxn], results: Sequence[bytes]) -> bytes:
    """The response for a successful multi, from the header and result of each record."""
    out = []
    index = 0
    while index < len(txns):
        record = txns[index].data or b""
        if txns[index].type == CHECK and record.startswith(_LABEL, 4):
            code, shape, path = record[4 + len(_LABEL) : -4].split(b"/", 2)
            body = PathResponse(b"/" + path).to_bytes() if int(code) == KeeperOp.CREATE_IF_NOT_EXISTS else b""
            if shape == b"single":
                return body
            out.append(MultiHeader(int(code), False, 0).to_bytes() + body)
            index += int.from_bytes(record[-4:])
        else:
            out.append(results[index])
        index += 1
    return b"".join([*out, _END])
