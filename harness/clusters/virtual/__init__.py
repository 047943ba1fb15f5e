"""`--cluster virtual`: unmodified servers on the simulator's network and clock.

Each node, and the process of the adapter's clients, is a host under its own tracer (`nemesis.linux.tracer`). One host
runs at a time, and the harness moves bytes only while all of them stand still. Everything above that is the code of
real clusters, on the simulator's event loop. Each module imports only those below it.

provider     checks, examines and creates the cluster
cluster      the event loop, and the faults that the simulator injects
machines     the nodes and the clients' process, as `Machines`
disks        power loss and disk errors
streams      asyncio streams to a node and to the clients' process
host         one traced program at a time, and its steps
sites        the calls at which its threads can be held
environment  the variables that a host sees
file_view    the files that a host sees
net          TCP and UDP
"""
