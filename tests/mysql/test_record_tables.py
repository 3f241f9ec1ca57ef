"""What `check` says that Debezium's records lose."""

from corral.mysql.binlog.tables import Kind
from corral.mysql.checks.record_tables import check_debezium_tables
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import TableColumn, TableSchema

DEFINITION = """CREATE TABLE `t` (
  `k` uuid NOT NULL,
  `f` float DEFAULT NULL,
  `n` int DEFAULT 1,
  CONSTRAINT `c` FOREIGN KEY (`n`) REFERENCES `p` (`id`) ON DELETE CASCADE
)"""


def test_each_loss_names_its_column_or_table():
    types = (("k", "uuid", Kind.STRING), ("f", "float", Kind.FLOAT), ("n", "int", Kind.INTEGER))
    schema = TableSchema(
        TableName("d", "t"), tuple(TableColumn(*each, False, None, False, False) for each in types), ()
    )
    endings = ("NULL in d.t.n", "digits of d.t.f", "ends with 00 in d.t.k", "change in d.t", "doubles rows of d.t")
    for finding, ending in zip(check_debezium_tables({schema: DEFINITION}), endings, strict=True):
        assert finding.problem.endswith(ending)
