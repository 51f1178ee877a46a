#!/usr/bin/env bash
# private-host.sh WORK COMMAND...: runs a command as root in its own network, mount and process namespaces, in which it
# can start Docker or Kubernetes without changing the host's network, cgroups or kernel settings. Every process and
# mount in them ends with the command. The command finds these programs in WORK/bin:
#
#   online COMMAND...   runs a command in the host's network, to download packages
#   runc                an OCI runtime that creates no cgroups, so resource limits are not enforced
set -eu
if [ $$ != 1 ]; then
  exec 9</proc/self/ns/net
  exec setpriv --pdeathsig KILL unshare --net --mount --uts --ipc --pid --fork --mount-proc --kill-child bash "$0" "$@"
fi
work=$1
shift
mkdir -p "$work"/{bin,sysctl}

# The mounts are already detached from the host's. The kubelet needs them to propagate to its containers.
mount --make-rshared /
cp /etc/resolv.conf "$work/resolv.conf"
mount -t tmpfs tmpfs /run
mount --bind "$work/resolv.conf" /etc/resolv.conf
{ cat /etc/hosts; echo '127.0.0.1 private-host'; } >"$work/hosts"
mount --bind "$work/hosts" /etc/hosts
hostname private-host
ip link set lo up

# Cgroups are read-only, and so are all kernel settings except those of this network namespace.
! mountpoint --quiet /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified
for path in $(findmnt --list --noheadings --output TARGET --types cgroup,cgroup2); do
  mount -o remount,bind,ro "$path"
done
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
# The kubelet refuses to start unless it reads these values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$work/sysctl/$(basename "${setting%=*}")
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done

cat >"$work/bin/online" <<'END'
#!/bin/sh
exec nsenter --net=/proc/1/fd/9 "$@"
END
# While the file WORK/online exists, a container with `--network=host` gets the network of the real host.
cat >"$work/bin/runc" <<END
#!/bin/sh
if [ -e "$work/online" ] && [ -e config.json ]; then
  sed -i 's,"[a-z/]*/docker/netns/default","/proc/1/fd/9",' config.json
fi
exec crun --cgroup-manager=disabled "\$@"
END
chmod +x "$work"/bin/*

# This shell stays process 1, so that it reaps orphans.
PATH=$work/bin:$PATH SKEIN_PRIVATE_HOST=$work "$@" 9<&-
exit
