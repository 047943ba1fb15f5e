"""The harness's own process: the signals, the lack of memory and the platforms that it must handle."""
