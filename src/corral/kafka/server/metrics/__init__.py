"""The counters and timers that a broker keeps. ``kafka/monitor`` reports them."""
