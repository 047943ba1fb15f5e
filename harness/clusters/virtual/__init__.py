"""`--cluster virtual`: unmodified servers on the simulator's network and clock.

Each node, and the process of the adapter's clients, is a host under its own tracer (`nemesis.linux.tracer`). One host
runs at a time, and the harness moves bytes only while all of them stand still. Everything above that is the code of
real clusters, on the simulator's event loop. Each module imports only those below it.

provider             checks, examines and creates the cluster
containers           the same for an image or a Compose file
cluster              the event loop, and the faults that the simulator injects
deployment_machines  the services of a Compose file, as `Machines`
container_machines   the same for the nodes of an image
machines             the same for programs of this machine, and the clients' process
debugger             gdb on a stopped host
blueprints           the containers of a plan
container            the programs of one container
container_view       the files that it sees
volumes              those that it shares or keeps
disks                power loss and disk errors
streams              asyncio streams to a node and to the clients' process
host                 one tracer at a time, and its steps
commands             the programs that are started on a running host
sites                the calls at which its threads can be held
environment          the variables that a host sees
file_view            the files that a host sees
images               unpacked container images
net                  TCP, UDP and DNS
"""
