"""The parts of test brokers: their programs, their settings, and the calls that control them."""
