"""Fault injection on Linux: network namespaces, tc, packet queues, `LD_PRELOAD` shims, FUSE and a ptrace tracer."""
