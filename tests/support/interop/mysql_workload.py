"""Seeded DML and DDL for a source, with the session settings and the kinds of table that make replication hard."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

import pymysql

if TYPE_CHECKING:
    from tests.support.interop.databases import Database

TABLES: Final = {
    "parent": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL)",
    "child": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL,"
    " FOREIGN KEY (ref) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "grandchild": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL,"
    " FOREIGN KEY (ref) REFERENCES child (id) ON DELETE SET NULL ON UPDATE CASCADE)",
    "tree": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL,"
    " FOREIGN KEY (ref) REFERENCES tree (id) ON DELETE CASCADE)",
    "hen": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL)",
    "egg": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL,"
    " FOREIGN KEY (ref) REFERENCES hen (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "parted": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL) PARTITION BY RANGE (id)"
    " (PARTITION p0 VALUES LESS THAN (1000), PARTITION p1 VALUES LESS THAN MAXVALUE)",
    "spare": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL)",
    "latin": "(id INT PRIMARY KEY, ref INT, v VARCHAR(20), at TIMESTAMP NULL) CHARSET latin1",
    "wide": "(id INT PRIMARY KEY, ref INT UNIQUE, v VARCHAR(20), at TIMESTAMP NULL) CHARSET utf16",
    "heap": "(id INT, ref INT, v VARCHAR(20), at TIMESTAMP NULL) ENGINE=MyISAM",
}
ALTERED: Final = ("parent", "tree", "latin", "wide", "heap")
SESSIONS: Final = (
    "time_zone = '+08:00'",
    "time_zone = '-03:30'",
    "sql_mode = ''",
    "sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,REAL_AS_FLOAT'",
    "NAMES latin1",
    "NAMES cp850",
    "timestamp = 1700000000.25",
    "explicit_defaults_for_timestamp = OFF",
)
COLUMNS: Final = (
    "DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)",
    "TIMESTAMP NOT NULL DEFAULT '2020-02-02 02:02:02'",
    "VARCHAR(30) CHARSET utf8mb4 DEFAULT 'ü\\n'",
    "VARBINARY(30) DEFAULT 'é'",
    "REAL DEFAULT 0.1",
    "ENUM('a', 'ö') CHARSET utf8mb4 NOT NULL",
)


class Workload:
    """Each step is a session of its own. The source may refuse a statement: then it is not part of the history."""

    def __init__(self, source: Database, database: str, seed: int) -> None:
        self._source = source
        self._database = database
        self._chance = random.Random(seed)
        self.accepted = 0
        creates = [f"CREATE TABLE {name} {columns}" for name, columns in TABLES.items()]
        cycle = "ALTER TABLE hen ADD FOREIGN KEY (ref) REFERENCES egg (id) ON DELETE SET NULL"
        # More rows than the first copy reads at once.
        rows = ", ".join(f"({number}, {number // 2 or 'NULL'}, 'v')" for number in range(1, 300))
        unique = ", ".join(f"({number}, {number}, 'v')" for number in range(1, 300))
        fills = [f"INSERT INTO {name} (id, ref, v) VALUES {unique if name == 'wide' else rows}" for name in TABLES]
        start = (f"CREATE DATABASE {database}", f"USE {database}", "SET foreign_key_checks = 0")
        source.run(*start, *creates, cycle, *fills)

    def step(self) -> None:
        chance = self._chance
        statements = [f"SET {setting}" for setting in chance.sample(SESSIONS, 2)]
        statements += self._schema_change() if chance.random() < 0.2 else self._transaction()
        with self._source.connect(database=self._database) as connection, connection.cursor() as cursor:
            for statement in statements:
                try:
                    cursor.execute(statement)
                except pymysql.DatabaseError:
                    continue
                self.accepted += statement.startswith(("INSERT", "REPLACE", "UPDATE", "DELETE", "ALTER", "RENAME"))

    def _transaction(self) -> list[str]:
        chance = self._chance
        others = ["SAVEPOINT s", "ROLLBACK TO S", "SAVEPOINT `é`", "ROLLBACK TO `é`"]
        if self._source.is_mariadb:
            others.append("CREATE TEMPORARY TABLE IF NOT EXISTS scratch (id INT)")
        body = [
            chance.choice(others) if chance.random() < 0.35 else self._change() for _ in range(chance.randint(1, 12))
        ]
        return ["BEGIN", *body, chance.choice(("COMMIT", "COMMIT", "COMMIT", "ROLLBACK"))]

    def _change(self) -> str:
        chance = self._chance
        table = chance.choice(list(TABLES))
        one, other = chance.randint(20, 400), chance.randint(20, 400)
        text = chance.choice(("é", "ÿ ", "it''s", ""))
        return chance.choice(
            (
                f"INSERT INTO {table} (id, ref, v, at) VALUES ({one + 300}, {other}, '{text}', NOW())",
                f"REPLACE INTO {table} (id, ref, v, at) VALUES ({one}, {other}, '{text}', '2021-01-01 20:00:00')",
                f"UPDATE {table} SET v = '{text}', at = NOW() WHERE id BETWEEN {one} AND {one + 5}",
                f"UPDATE {table} SET ref = {other} WHERE id = {one}",
                f"UPDATE {table} SET id = {other + 300} WHERE id = {one}",
                f"DELETE FROM {table} WHERE id IN ({one}, {one // 2}, {other}) ORDER BY id DESC",
            )
        )

    def _schema_change(self) -> list[str]:
        chance = self._chance
        table, column = chance.choice(ALTERED), f"c{chance.randint(0, 3)}"
        prefix = (
            "SET STATEMENT lock_wait_timeout = 50 FOR " if self._source.is_mariadb and chance.random() < 0.3 else ""
        )
        add = [f"{prefix}ALTER TABLE {table} ADD {column} {chance.choice(COLUMNS)}"]
        return chance.choice(
            (
                add,
                add,
                add,
                [f"{prefix}ALTER TABLE {table} DROP {column}"],
                [f"{prefix}ALTER TABLE {table} MODIFY at {chance.choice(('DATETIME', 'TIMESTAMP'))} NULL"],
                [f"ALTER TABLE latin CONVERT TO CHARSET {chance.choice(('utf8mb4', 'latin1'))}"],
                ["ALTER TABLE parted EXCHANGE PARTITION p0 WITH TABLE spare"],
                ["ALTER TABLE parted TRUNCATE PARTITION p1"],
                ["RENAME TABLE latin TO aside, wide TO latin, aside TO wide"],
                [
                    "CREATE TABLE _wide_gho LIKE wide",
                    "INSERT INTO _wide_gho SELECT * FROM wide",
                    "RENAME TABLE wide TO _wide_del, _wide_gho TO wide",
                    "DROP TABLE _wide_del",
                ],
            )
        )
