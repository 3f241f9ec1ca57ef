"""Queries on Apache Spark: DuckDB binds a statement, and its typed plan is written as Spark SQL."""
