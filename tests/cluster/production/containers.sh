# shellcheck shell=bash
# Gives Podman its own files, and has the checks between the sections of docs/run/containers.md.
mkdir var-lib
mount --bind var-lib /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
export CONTAINERS_CONF=$PWD/containers.conf
# crun refuses hosts that have both versions of control groups.
cat > "$CONTAINERS_CONF" <<END
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[containers]
log_driver = "k8s-file"
[network]
network_config_dir = "$PWD/networks"
END
trap 'podman ps --all --quiet | xargs -r -n 1 podman logs --tail 30; podman rm --all --force --time 0' EXIT

check_image_files() {
    local root
    root=$(podman image mount "$(podman images --quiet)")
    check_licenses "$root/usr/share/doc/quorate"
    grep -q 'GNU Lesser General Public' "$root/usr/share/doc/libc6/copyright"
    [ "$(grep -c 'BEGIN CERTIFICATE' "$root/etc/ssl/certs/ca-certificates.crt")" -gt 100 ]
    podman image unmount --all
}

state() {
    podman inspect --format "{{.State.$2}}" "quorate-$1"
}

# The node is process 1, and has no rights and a read-only root.
check_no_rights() {
    local process
    process=/proc/$(state 1 Pid)
    grep -P '^Name:\tquorate$' "$process/status"
    grep -P '^NSpid:.*\t1$' "$process/status"
    grep -P '^Uid:(\t65532){4}$' "$process/status"
    grep -P '^CapBnd:\t0+$' "$process/status"
    grep -E '^\S+ / \S+ ro,' "$process/mounts"
}

probe_exits_with() {
    local code=0
    podman exec quorate-1 quorate probe "${@:2}" 2> probe.log || code=$?
    [ $code = "$1" ]
}

# Another check may fail a moment earlier.
probe_names_the_leader() {
    probe_exits_with 5 && grep 'leader failed' probe.log
}

check_probe_without_majority() {
    probe_exits_with 3 127.0.0.1:1
    podman stop quorate-2 quorate-3
    # SIGTERM has ended them. After SIGKILL, the code is 137.
    [ "$(state 2 ExitCode) $(state 3 ExitCode)" = "0 0" ]
    wait_until probe_names_the_leader
    if podman healthcheck run quorate-1; then exit 1; fi
    curl --fail 10.89.0.11:7403/livez
    podman start quorate-2 quorate-3
    quorate cluster status
    probe_exits_with 0
}

write_without_node_3() {
    podman kill quorate-3
    quorate call set key=b value=meanwhile --timeout 60s
}

# Node 1003 has the data, and its vote counts.
check_data_of_node_1003() {
    quorate cluster hash
    podman stop quorate-1
    quorate call set key=c value=after --timeout 60s
    quorate query get key=a --timeout 60s | grep before
    quorate query get key=b --timeout 60s | grep meanwhile
}
