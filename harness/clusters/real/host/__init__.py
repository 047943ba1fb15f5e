"""The resources that a run on real nodes uses on the machine of the harness.

process, commands   inspect and run local processes
cgroups, scopes     CPU and memory limits, set directly or through systemd
scratch             temporary directories
private_folders     a node's own /tmp, /var/tmp and /dev/shm
confinement         what a node on `local` may change, in a try that the user has not asked for
watcher             a process that cleans up if the harness is killed
balancer            the load balancer
bundle              the code and libraries that are copied to other machines
docker_context      the address of the Docker engine
measurement_cache   the results of slow probes
"""
