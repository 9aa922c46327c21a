# shellcheck shell=bash
# Prepares Podman for the test of the image in packages.rs, and defines the checks that run between the sections of
# docs/run/containers.md. That page starts three nodes, in the containers quorate-1 to quorate-3 at 10.89.0.11 to
# 10.89.0.13. `wait_until` and `check_licenses` are in packages.sh.

# Give Podman empty directories, so that it leaves the machine's containers alone. Only this test sees these mounts.
mkdir var-lib
mount --bind var-lib /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
export CONTAINERS_CONF=$PWD/containers.conf
# Use runc, because the runtime crun refuses hosts that have both versions of control groups.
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

# Checks that the image has the licences, and the certificates of the public authorities.
check_image_files() {
    local root
    root=$(podman image mount "$(podman images --quiet)")
    check_licenses "$root/usr/share/doc/quorate"
    grep -q 'GNU Lesser General Public' "$root/usr/share/doc/libc6/copyright"
    [ "$(grep -c 'BEGIN CERTIFICATE' "$root/etc/ssl/certs/ca-certificates.crt")" -gt 100 ]
    podman image unmount --all
}

# state NODE FIELD: prints a field of the state of a node's container.
state() {
    podman inspect --format "{{.State.$2}}" "quorate-$1"
}

# Checks that the node is process 1 of its container, runs as the image's user 65532, and has no capabilities and a
# read-only root.
check_no_rights() {
    local process
    process=/proc/$(state 1 Pid)
    grep -P '^Name:\tquorate$' "$process/status"
    grep -P '^NSpid:.*\t1$' "$process/status"
    grep -P '^Uid:(\t65532){4}$' "$process/status"
    grep -P '^CapBnd:\t0+$' "$process/status"
    grep -E '^\S+ / \S+ ro,' "$process/mounts"
}

# probe_exits_with CODE [ADDRESS]: runs `quorate probe` in the container of node 1. The code is 0 if the node is ready,
# 5 if it is not, and 3 if nothing answers.
probe_exits_with() {
    local code=0
    podman exec quorate-1 quorate probe "${@:2}" 2> probe.log || code=$?
    [ $code = "$1" ]
}

# Succeeds if node 1 is not ready because its health check `leader` fails. The caller repeats this, because another
# health check may fail a moment earlier.
probe_names_the_leader() {
    probe_exits_with 5 && grep 'leader failed' probe.log
}

check_probe_without_majority() {
    probe_exits_with 3 127.0.0.1:1
    podman stop quorate-2 quorate-3
    # Both nodes have exited cleanly at SIGTERM. If Podman had needed SIGKILL, the code would be 137.
    [ "$(state 2 ExitCode) $(state 3 ExitCode)" = "0 0" ]
    wait_until probe_names_the_leader
    if podman healthcheck run quorate-1; then exit 1; fi
    # Node 1 is not ready, but still alive.
    curl --fail 10.89.0.11:7403/livez
    podman start quorate-2 quorate-3
    quorate cluster status
    probe_exits_with 0
}

write_without_node_3() {
    podman kill quorate-3
    quorate call set key=b value=meanwhile --timeout 60s
}

# Node 1003 has replaced node 3. Checks that it has the data, and that it votes: without node 1, the majority needs it.
check_data_of_node_1003() {
    quorate cluster hash
    podman stop quorate-1
    quorate call set key=c value=after --timeout 60s
    quorate query get key=a --timeout 60s | grep before
    quorate query get key=b --timeout 60s | grep meanwhile
}
