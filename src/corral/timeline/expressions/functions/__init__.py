"""The functions and operators of Druid's expression language, by their names in lower case."""

from typing import Final

from corral.timeline.expressions.functions.addresses import ADDRESSES
from corral.timeline.expressions.functions.arithmetic import ARITHMETIC
from corral.timeline.expressions.functions.arrays import ARRAY_FUNCTIONS
from corral.timeline.expressions.functions.documents import DOCUMENTS
from corral.timeline.expressions.functions.operators import OPERATORS
from corral.timeline.expressions.functions.signature import Function
from corral.timeline.expressions.functions.text import TEXT
from corral.timeline.expressions.functions.times import TIMES

__all__ = ["FUNCTIONS"]

FUNCTIONS: Final[dict[str, Function]] = {
    **OPERATORS,
    **ARITHMETIC,
    **TEXT,
    **TIMES,
    **ARRAY_FUNCTIONS,
    **DOCUMENTS,
    **ADDRESSES,
}
