"""Makes JSON readable without decoding it, so that numbers keep their digits."""

from __future__ import annotations

import json
import re
from typing import Final

_STRING: Final = r'"[^"\\]*(?:\\.[^"\\]*)*"'
_TOKEN: Final = re.compile(rf'{_STRING}|\{{\s*\}}|\[\s*\]|[{{}}\[\],:]|[^\s"{{}}\[\],:]+')
_INDENT_MAX: Final = 40


def lay_out(text: str) -> str:
    """Valid JSON on many lines. Only white space changes."""
    parts = []
    depth = 0
    for token in _TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        line = "\n" + "  " * min(depth, _INDENT_MAX)
        if token in ("{", "[", ","):
            parts.append(token + line)
        elif token in ("}", "]"):
            parts.append(line + token)
        else:
            parts.append(": " if token == ":" else token)
    return "".join(parts)


def unescape(text: str) -> str:
    r"""Valid JSON with letters in place of ``\u`` escapes, which many producers write for all that is not ASCII."""
    if "\\u" not in text:
        return text
    text = re.sub(_STRING, lambda string: json.dumps(json.loads(string[0]), ensure_ascii=False), text)
    # Half a surrogate pair cannot be sent to a browser, so it stays an escape.
    return text.encode("utf-8", "backslashreplace").decode()
