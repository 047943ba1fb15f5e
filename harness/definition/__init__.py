"""What a test is, before anything runs. Each folder imports only those below it.

plan         every operation and fault of a run, drawn from a seed
choices      decides each setting of a run, and records why
drivers      the system under test: the interface of adapters, their clients, and the driver of the Raft store
workloads    which operations clients send, and which model or checkers judge them
generators   Jepsen's combinators, from which workloads are built
config       the settings, from flags, files and decorators
migrations   reads the plans and settings of earlier releases
"""
