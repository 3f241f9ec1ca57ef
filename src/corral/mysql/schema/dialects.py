"""Differences between MySQL and MariaDB in the definitions of tables."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from corral.mysql.schema.statement_tokens import conditional_comments, read_tokens, replaced

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from corral.mysql.schema.statement_tokens import Token
    from corral.mysql.servers import Server

_COLLATION: Final = re.compile(
    r"(?P<before>^|(?i:\bCOLLATE)[\s='\"`]+)(?P<name>utf8mb4_0900_(?P<mysql>ai_ci|as_ci|as_cs|bin)"
    r"|(?:(?P<charset>utf8mb[34])_)?uca1400_(?:nopad_)?(?P<mariadb>a[is]_c[is])"
    r"|(?P<padded>\w+?)_nopad_(?P<kind>bin|ci))\b"
)
"""Collations that only some servers have: the defaults of MySQL 8 and MariaDB 11.5, and MariaDB's without padding."""
_STRUCTURAL: Final = frozenset({"CREATE", "ALTER", "DROP", "ADD", "MODIFY", "CHANGE", "RENAME", "TRUNCATE"})
NOW: Final = frozenset({"CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"})
_WITHOUT_LITERAL_DEFAULT: Final = re.compile(r"(TINY|MEDIUM|LONG)?(TEXT|BLOB)|JSON")
_NILADIC: Final = frozenset({"CURRENT_DATE", "CURRENT_TIME", "CURRENT_USER", "UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP"})
"""The functions that need no parentheses, apart from :data:`NOW`."""
_HAS_UCA_1400: Final = (10, 10, 1)
_HAS_UCA_900: Final = (8, 0, 17)


def translated(statement: str, server: Server) -> str:
    """A statement or a collation's name, with the collations of this server that are nearest to the original ones."""
    return _COLLATION.sub(
        lambda match: match["before"] + (_for_mariadb if server.is_mariadb else _for_mysql)(match, server), statement
    )


def parenthesized_default(column: Sequence[Token]) -> Iterator[tuple[int, int, str]]:
    """The edits that make MySQL take a default of MariaDB. ``column`` is a definition from the type on.

    MySQL wants parentheses around a function, and around any default of TEXT, BLOB and JSON.
    """
    words = [token.word for token in column]
    if "DEFAULT" not in words[:-1] or words[(start := words.index("DEFAULT") + 1)] in ("(", "NULL"):
        return
    if words[start - 2] in ("COLLATE", "SET", "CHARSET") or (
        words[start] in NOW and words[0] in ("DATETIME", "TIMESTAMP")
    ):
        return
    end = start
    if words[start + 1 : start + 2] == ["("]:
        end, depth = start + 1, 1
        while depth and end + 1 < len(words):
            end += 1
            depth += (words[end] == "(") - (words[end] == ")")
    is_literal = words[start].startswith(("'", '"')) and _WITHOUT_LITERAL_DEFAULT.fullmatch(words[0])
    if end > start or is_literal or words[start] in NOW | _NILADIC:
        yield column[start].start, column[start].start, "("
        yield column[end].end, column[end].end, ")"


def with_portable_comments(statement: str, sql_mode: int, source: Server) -> str:
    """A statement whose conditional comments mean the same to every target as they did to the source.

    A server turns those that it has skipped into plain comments in its log. The others lose their version, so that the
    target does not skip a column. Options of tables and columns that are newer than MySQL 5.7 keep it, because
    other servers do without them: ``/*!80016 DEFAULT ENCRYPTION='N' */``.
    """
    changes = []
    for opening, end in conditional_comments(statement, sql_mode):
        marker, _, version = opening[0].partition("!")
        if marker == "/*M" and not source.is_mariadb:
            changes.append((opening.start(), end, " "))
            continue
        words = [token.word for token in read_tokens(statement[opening.end() : end - 2], sql_mode)]
        is_structural = "," in words[:1] + words[-1:] or not _STRUCTURAL.isdisjoint(words)
        if is_structural or (marker == "/*" and int(version or 0) < 80000):
            changes += [(opening.start(), opening.end(), " "), (end - 2, end, " ")]
    return replaced(statement, changes)


def _for_mariadb(match: re.Match[str], server: Server) -> str:
    kind = match["mysql"]
    if kind == "bin":
        return "utf8mb4_nopad_bin"
    has_new = server.number >= _HAS_UCA_1400
    if kind is not None:
        if has_new:
            return f"utf8mb4_uca1400_nopad_{kind}"
        return "utf8mb4_nopad_bin" if kind == "as_cs" else "utf8mb4_unicode_520_nopad_ci"
    if match["mariadb"] is None or has_new:
        return match["name"]
    return f"{match['charset'] or 'utf8mb4'}_unicode_520_ci"


def _for_mysql(match: re.Match[str], server: Server) -> str:
    has_new = server.number >= _HAS_UCA_900
    if match["mysql"] is not None:
        if has_new:
            return match["name"]
        return "utf8mb4_bin" if match["mysql"] in ("bin", "as_cs") else "utf8mb4_unicode_520_ci"
    if match["mariadb"] is None:
        return f"{match['padded']}_{match['kind']}"
    if not has_new or match["charset"] == "utf8mb3":
        return f"{match['charset'] or 'utf8mb4'}_unicode_520_ci".replace("utf8mb3", "utf8")
    # There is none for accents that do not matter in upper and lower case that does.
    return f"utf8mb4_0900_{match['mariadb'].replace('ai_cs', 'as_cs')}"
