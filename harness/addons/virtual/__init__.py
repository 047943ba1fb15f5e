"""`--cluster virtual`: unmodified servers on the simulator's network and clock.

A *host* is a simulated machine. There is one for each node, and one for the process that runs the adapter's clients.
Its real processes run under a *tracer* (`nemesis.linux.tracer`), a ptrace program that controls their clocks, threads
and sockets. One host runs at a time, and the harness moves bytes only while all of them are stopped. Everything above
that is the code of real clusters, on the simulator's event loop. Each module imports only those below it.

provider             checks a plan, lists the supported faults, and creates the cluster
containers           checks a plan and creates the cluster, for an image or a Compose file
cluster              the event loop, and the faults that the simulator injects
deployment_machines  starts, kills and inspects the services of a Compose file
container_machines   starts, kills and inspects nodes that come from an image
machines             starts, kills and inspects locally installed programs, and the clients' process
cpu                  the CPU that hosts see
debugger, stacks     gdb on a stopped host, and the stacks of one that hangs
blueprints           the settings of each container of a plan
container            the programs of one container
health               the schedule and the result of its health check
container_view       the files that a container sees
volumes              the directories that containers share or keep
disks                power loss and disk errors
streams              asyncio streams to a node and to the clients' process
host                 one simulated machine, and the scheduling of its tracer
commands             the programs that are started on a running host
sites                the system calls at which a thread can be suspended for a fault
environment          the environment variables that a host sees
file_view            the files that a host without an image sees
images               unpacked container images
net                  TCP, UDP and DNS
"""
