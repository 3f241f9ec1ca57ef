"""Datasources as Apache Iceberg tables. Only ``link`` and ``reading`` can be imported without pyiceberg."""
