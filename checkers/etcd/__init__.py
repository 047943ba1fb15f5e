"""The checker of etcd's robustness reports; `checkers.etcd.check` is its entry point."""
