"""The file system of a simulated host."""
