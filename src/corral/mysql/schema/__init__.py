"""Tables and statements: definitions, character sets, what a DDL statement does, and which tables are copied."""
