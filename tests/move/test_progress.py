"""What `corral move run` shows on a terminal."""

from corral.cli.move.progress import Speed


def test_speed_and_time_left():
    times = iter([0.0, 1.0, 21.0, 22.0, 23.0])
    speed = Speed(lambda: next(times))
    assert speed.describe(0, 5000) == "0 records copied, 5,000 left"
    assert speed.describe(1000, 4000) == "1,000 records copied, 4,000 left, 1,000 a second, 0:00:04 to go"
    # Only the last seconds count.
    assert speed.describe(1000, 4000) == "1,000 records copied, 4,000 left"
    assert speed.describe(1100, 3900) == "1,100 records copied, 3,900 left, 5 a second, 0:13:39 to go"
    assert speed.describe(5000, 0) == "5,000 records copied. The target has everything; following until Ctrl-C"
