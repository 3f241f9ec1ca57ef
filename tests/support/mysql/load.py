"""Random changes of a database: rows of every type in transactions, and schema changes between them."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any, Final

import pymysql

from tests.support.mysql.columns import COLUMNS

if TYPE_CHECKING:
    from collections.abc import Iterator

MODE: Final = "SET SESSION sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone='+00:00'"
TABLES: Final = 4


class Load:
    """Changes a database ``name`` by one seed's choices."""

    def __init__(self, connection: pymysql.Connection[Any], name: str, seed: int) -> None:
        self._connection = connection
        self._name = name
        self._chance = random.Random(seed)
        self._columns: dict[str, dict[str, str]] = {}
        self._next = 0
        self._run(MODE, f"CREATE DATABASE {name}", f"USE {name}")
        for _ in range(TABLES):
            self._create()
        self._run("CREATE TABLE counters (id INT PRIMARY KEY, n INT)", "INSERT INTO counters VALUES (1, 0), (2, 0)")

    @property
    def tables(self) -> list[str]:
        return [f"{self._name}.{table}" for table in [*self._columns, "counters"]]

    def _run(self, *statements: str) -> None:
        with self._connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)

    def _create(self) -> None:
        self._next += 1
        table = f"t{self._next}"
        kinds = self._chance.sample(list(COLUMNS), 8)
        self._columns[table] = {f"c{index}": kind for index, kind in enumerate(kinds)}
        definition = ", ".join(f"{name} {kind}" for name, kind in self._columns[table].items())
        self._run(f"CREATE TABLE {table} (id INT PRIMARY KEY, {definition})")

    def transaction(self, statements: int = 4) -> None:
        """Change rows of some tables together."""
        self._run("BEGIN")
        for statement in [each for _ in range(statements) for each in self._row_change()]:
            self._run(statement)
        self._run("UPDATE counters SET n = n + 1", self._chance.choice(["COMMIT"] * 9 + ["ROLLBACK"]))

    def _row_change(self) -> Iterator[str]:
        chance = self._chance
        table = chance.choice(list(self._columns))
        columns = self._columns[table]
        number = chance.randrange(300)
        choice = chance.randrange(10)
        if choice < 5:
            count = chance.choice([1, 1, 3, 20])
            for each in range(number, number + count):
                values = ", ".join(self._value(kind) for kind in columns.values())
                yield f"REPLACE INTO {table} VALUES ({each}, {values})"
        elif choice < 8:
            name, kind = chance.choice(list(columns.items()))
            yield f"UPDATE {table} SET {name} = {self._value(kind)} WHERE id BETWEEN {number} AND {number + 10}"
        elif choice < 9:
            yield f"DELETE FROM {table} WHERE id BETWEEN {number} AND {number + 10}"
        else:
            yield f"UPDATE {table} SET id = id + 1 WHERE id >= {number} ORDER BY id DESC"

    def _value(self, kind: str) -> str:
        return self._chance.choice([value for value, _ in COLUMNS[kind]] + ["NULL"])

    def schema_change(self) -> None:
        """Change a table, or which tables there are."""
        chance = self._chance
        table = chance.choice(list(self._columns))
        columns = self._columns[table]
        choice = chance.randrange(7)
        if choice < 2:
            self._next += 1
            kind = chance.choice(list(COLUMNS))
            place = chance.choice(["FIRST", f"AFTER {chance.choice(list(columns))}", ""])
            self._run(f"ALTER TABLE {table} ADD n{self._next} {kind} {place}")
            # A REPLACE names no columns: read their order again.
            with self._connection.cursor() as cursor:
                cursor.execute(f"SHOW COLUMNS FROM {table}")
                order = [row[0] for row in cursor.fetchall()]
            columns[f"n{self._next}"] = kind
            if order[0] != "id":
                self._run(f"ALTER TABLE {table} MODIFY id INT NOT NULL FIRST")
                order.remove("id")
                order.insert(0, "id")
            self._columns[table] = {name: columns[name] for name in order[1:]}
        elif choice == 2 and len(columns) > 2:
            name = chance.choice(list(columns))
            self._run(f"ALTER TABLE {table} DROP COLUMN {name}")
            del columns[name]
        elif choice == 3:
            self._next += 1
            self._run(f"RENAME TABLE {table} TO r{self._next}")
            self._columns[f"r{self._next}"] = self._columns.pop(table)
        elif choice == 4:
            self._run(f"TRUNCATE {table}")
        elif choice == 5:
            self._run(f"DROP TABLE {table}")
            del self._columns[table]
            self._create()
        else:
            self._next += 1
            self._run(f"CREATE TABLE s{self._next} LIKE {table}", f"INSERT INTO s{self._next} SELECT * FROM {table}")
            self._run(f"RENAME TABLE {table} TO o{self._next}, s{self._next} TO {table}", f"DROP TABLE o{self._next}")
