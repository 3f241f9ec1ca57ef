"""The event loop of programs."""

from contextlib import closing

import pytest

from corral.system.event_loop import new_event_loop

CLOSED = RuntimeError("unable to perform operation on <TCPTransport closed=True>; the handler is closed")


@pytest.mark.parametrize(
    ("message", "error", "is_logged"),
    [
        ("Fatal error on SSL protocol", CLOSED, False),
        ("Fatal error on SSL protocol", RuntimeError("another"), True),
        ("Exception in callback", CLOSED, True),
    ],
)
def test_only_a_late_write_of_tls_is_not_logged(caplog, message, error, is_logged):
    with closing(new_event_loop()) as loop:
        loop.call_exception_handler({"message": message, "exception": error})
    assert (message in caplog.text) == is_logged
