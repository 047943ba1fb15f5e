"""The backends of disk, clock and CPU faults on real nodes. Network faults are in `nemesis.linux`.

disks           applies disk faults with the backend that the node has
fuse_disks      chooses between the FUSE disk and the `LD_PRELOAD` shim, and controls the FUSE servers
shims           the control files of the clock and disk shims
interposition   whether a shim takes effect in a process
slowness        slows a process down with SIGSTOP and SIGCONT
examination     which backends work on this machine
"""
