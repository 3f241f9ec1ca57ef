"""A column of every type, with values at its limits: as SQL, and as the replicator reads them."""

from __future__ import annotations

from decimal import Decimal
from typing import Any, Final

COLUMNS: Final[dict[str, list[tuple[str, Any]]]] = {
    "TINYINT": [("-128", -128), ("127", 127)],
    "TINYINT UNSIGNED": [("0", 0), ("255", 255)],
    "SMALLINT": [("-32768", -32768), ("32767", 32767)],
    "SMALLINT UNSIGNED": [("65535", 65535)],
    "MEDIUMINT": [("-8388608", -8388608), ("8388607", 8388607)],
    "MEDIUMINT UNSIGNED": [("16777215", 16777215)],
    "INT": [("-2147483648", -2147483648), ("2147483647", 2147483647)],
    "INT UNSIGNED": [("4294967295", 4294967295)],
    "BIGINT": [("-9223372036854775808", -(2**63)), ("9223372036854775807", 2**63 - 1)],
    "BIGINT UNSIGNED": [("18446744073709551615", 2**64 - 1)],
    "FLOAT": [("0.1", 0.10000000149011612), ("-3.4e38", -3.3999999521443642e38)],
    "DOUBLE": [("0.1", 0.1), ("-1.7976931348623157e308", -1.7976931348623157e308), ("5e-324", 5e-324)],
    "DECIMAL(10,3)": [("-1234567.891", Decimal("-1234567.891")), ("0", Decimal("0.000"))],
    "DECIMAL(65,30)": [
        (f"-{'9' * 35}.{'1' * 30}", Decimal(f"-{'9' * 35}.{'1' * 30}")),
        ("0.000000000000000000000000000001", Decimal("1E-30")),
    ],
    "DECIMAL(9,0)": [("999999999", Decimal(999999999)), ("-1", Decimal(-1))],
    "BIT(1)": [("b'1'", 1)],
    "BIT(13)": [("b'1000000000011'", 4099)],
    "BIT(64)": [("18446744073709551615", 2**64 - 1)],
    "YEAR": [("0", 0), ("1901", 1901), ("2155", 2155)],
    "DATE": [("'0000-00-00'", "0000-00-00"), ("'2023-02-00'", "2023-02-00"), ("'9999-12-31'", "9999-12-31")],
    "TIME": [("'-838:59:59'", "-838:59:59"), ("'00:00:01'", "00:00:01")],
    "TIME(1)": [("'-00:00:00.1'", "-00:00:00.1"), ("'12:34:56.7'", "12:34:56.7")],
    "TIME(6)": [("'-01:02:03.000004'", "-01:02:03.000004"), ("'838:59:58.999999'", "838:59:58.999999")],
    "DATETIME": [
        ("'0000-00-00 00:00:00'", "0000-00-00 00:00:00"),
        ("'9999-12-31 23:59:59'", "9999-12-31 23:59:59"),
    ],
    "DATETIME(3)": [("'2023-00-00 01:02:03.456'", "2023-00-00 01:02:03.456")],
    "DATETIME(6)": [("'1000-01-01 00:00:00.000001'", "1000-01-01 00:00:00.000001")],
    "TIMESTAMP NULL": [("0", "0000-00-00 00:00:00"), ("'2038-01-19 03:14:07'", "2038-01-19 03:14:07")],
    "TIMESTAMP(2) NULL": [("'1970-01-01 00:00:01.99'", "1970-01-01 00:00:01.99")],
    "TIMESTAMP(5) NULL": [("'2020-02-29 12:00:00.12345'", "2020-02-29 12:00:00.12345")],
    "CHAR(3) CHARACTER SET latin1": [("_latin1 X'E98120'", b"\xe9\x81"), ("''", b"")],
    "CHAR(255) CHARACTER SET utf8mb4": [("REPEAT('😀', 255)", "😀".encode() * 255)],
    "BINARY(16)": [("X'0100'", b"\x01" + bytes(15)), ("REPEAT(X'FF', 16)", b"\xff" * 16)],
    "VARCHAR(63) CHARACTER SET utf8mb4": [("'Grüße 😀 '", "Grüße 😀 ".encode())],
    "VARCHAR(64) CHARACTER SET utf8mb4": [("'\\'`\\\\%'", b"'`\\%")],
    "VARCHAR(20) CHARACTER SET utf16": [("'ü'", b"\x00\xfc")],
    "VARCHAR(20) CHARACTER SET gbk": [("_gbk X'D6D0'", b"\xd6\xd0")],
    "VARCHAR(20) CHARACTER SET swe7": [("'a'", b"a")],
    "VARBINARY(300)": [("X'00FF00'", b"\x00\xff\x00")],
    "TINYTEXT": [("'x'", b"x")],
    "TEXT CHARACTER SET latin1": [("_latin1 X'E9'", b"\xe9")],
    "MEDIUMTEXT": [("REPEAT('ab', 300)", b"ab" * 300)],
    "LONGTEXT": [("''", b"")],
    "TINYBLOB": [("X'00'", b"\x00")],
    "BLOB": [("REPEAT(X'00', 300)", bytes(300))],
    "LONGBLOB": [("X'FF'", b"\xff")],
    "ENUM('a','é','c') CHARACTER SET latin1": [("'é'", 2), ("0", 0)],
    "SET('x','y','z')": [("'x,z'", 5), ("''", 0)],
    "GEOMETRY": [("POINT(1, 2)", bytes.fromhex("000000000101000000000000000000F03F0000000000000040"))],
}


def definition(name: str, engine: str = "InnoDB") -> str:
    """The statement that creates a table with a column of each type."""
    columns = ", ".join(f"c{index} {kind}" for index, kind in enumerate(COLUMNS))
    return f"CREATE TABLE {name} (id INT PRIMARY KEY, {columns}) ENGINE={engine}"


def inserts(name: str) -> list[str]:
    """The statements that insert each value once; columns with fewer values have NULL."""
    count = max(len(values) for values in COLUMNS.values())
    return [
        f"INSERT INTO {name} VALUES ({number}, "
        + ", ".join(values[number][0] if number < len(values) else "NULL" for values in COLUMNS.values())
        + ")"
        for number in range(count + 1)
    ]


def rows() -> list[tuple[Any, ...]]:
    """What a reader gets for these statements."""
    count = max(len(values) for values in COLUMNS.values())
    return [
        (number, *(values[number][1] if number < len(values) else None for values in COLUMNS.values()))
        for number in range(count + 1)
    ]
