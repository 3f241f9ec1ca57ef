"""Apache Druid's SQL over datasources: parsed, translated to DuckDB's, and run.

Begin with :mod:`corral.timeline.sql.statement`.
"""
