#!/bin/sh
# First process of a user-mode-linux guest: loads what the tests need, runs pytest, and turns the guest off.
# The guest's root is the host's file system, read-only; what is written goes to memory. /tmp stays the host's: the
# repository may lie below it.
# From the kernel's command line: SB_REPOSITORY, SB_PYTHON, SB_MODULES, SB_TESTS (arguments for pytest).
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/dev/shm TMPDIR=/dev/shm
# Imports are slow here, so pytest loads only what these tests use.
export PYTHONDONTWRITEBYTECODE=1 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1
mount -t proc proc /proc
mount -t sysfs sys /sys
mkdir -p /dev/shm
for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
mkdir -p /dev/shm/modules/lib
ln -s "$SB_MODULES" /dev/shm/modules/lib/modules
for module in sch_netem sch_htb cls_u32 veth bridge nfnetlink_queue xt_NFQUEUE nft_compat iptable_mangle \
  ipv6 ip6table_mangle macvlan xt_mac xt_tcpudp af_packet; do
  modprobe -d /dev/shm/modules $module || echo "no module $module"
done
# This kernel's nf_tables lacks IP, so it needs the legacy iptables.
mkdir /run/bin
for tool in iptables iptables-restore ip6tables ip6tables-restore; do ln -s /usr/sbin/xtables-legacy-multi /run/bin/$tool; done
PATH=/run/bin:$PATH
ip link set lo up
echo "guest kernel $(uname -r)"
cd "$SB_REPOSITORY" || exit 1
# Spaces separate arguments; none of them contains one.
# shellcheck disable=SC2086
"$SB_PYTHON" -m pytest --noconftest -p pytest_timeout -p no:cacheprovider -q -rA --tb=short $(echo "$SB_TESTS" | tr , ' ') </dev/null 2>&1
echo "guest pytest exit code $?"
sync
echo o > /proc/sysrq-trigger
sleep 10
