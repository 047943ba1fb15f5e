"""A cluster of Maelstrom nodes: programs that exchange JSON messages on their standard input and output.

Each node is a real process. Everything else is simulated on virtual time (`harness.sim`): the network, the services,
the clients and the faults. So runs, plans, histories, shrinking and reports work as for every other system.

Time
    The simulated clock stands still while a node computes. When a message is due, it is written to the node's standard
    input, and the run waits until the node is idle, which means that all its threads are blocked (`pace`). Its output
    counts as sent at that same instant, however much real time has passed. Then time jumps to the next event.

    A node's own clocks, timers and random numbers come from the simulator too (`virtual_time`). If the machine does not
    allow that, the node uses the real ones, and the run follows real time while any node has a timer (`real_time`).

What the seed controls
    The operations, the faults, and each message's delay, loss and duplication. The last three depend on the message's
    link, its content, and how often that content was sent on that link before, and not on when the process wrote it
    (`network`). On virtual time the seed also controls the nodes' clocks, random numbers, and the order of their
    threads at system calls.

Invariants
    1. A message is a line of JSON. Any other line ends the run with an error that quotes it, states what the protocol
       requires, and shows the tail of the node's stderr.
    2. However the run ends, all started processes and their children are killed.

The workloads are in `harness.addons.maelstrom.workloads`, and the clients in `harness.addons.maelstrom.driver`.
"""

MAELSTROM = "maelstrom:"  # the prefix of a node's command line, or of a workload's name
