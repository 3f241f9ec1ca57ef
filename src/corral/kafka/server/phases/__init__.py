"""The three phases of a broker's start: ``identity``, ``storage`` and ``serving``.

A phase is a function that takes the earlier phases and returns a frozen value. To add a part, build it in the first
phase that has all it needs, and register its end on the line after its start.
"""
