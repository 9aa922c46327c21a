# shellcheck shell=bash
# Functions for the tests in packages.rs. `start_dev` runs `quorate dev` in the background: `$dev` is then its process
# id, and dev.log has its stdout.

# wait_until COMMAND...: repeats the command until it succeeds, for about five minutes.
wait_until() {
    # Turn tracing off, only in this function.
    local -
    set +x
    for _ in {1..600}; do
        "$@" && return
        sleep 0.5
    done
    echo "not in time: $*"
    return 1
}

# Ends the whole script if the process has exited, because it can never become ready then.
dev_is_ready() {
    grep -q '^ready' dev.log && return
    kill -0 "$dev" || { cat dev.log; exit 1; }
    return 1
}

# start_dev COMMAND...: starts a command that runs `quorate dev`, and waits until the cluster is ready.
start_dev() {
    # The package must work without Rust.
    if command -v cargo rustc; then exit 1; fi
    : > dev.log
    # Stderr stays out of the log, because Podman can put `ready` into the middle of one of its lines.
    "$@" >> dev.log &
    dev=$!
    wait_until dev_is_ready || { cat dev.log; return 1; }
}

# Checks that Ctrl-C reaches the program, which stops its nodes. No port may stay open.
interrupt_dev() {
    kill -INT "$dev"
    wait "$dev"
    [ -z "$(ss --tcp --listening --no-header)" ]
}

# Checks that the installed `quorate` is the program itself, and not a script that starts it. The shell must get its
# exit code, here 3 for "no node reached".
check_no_wrapper() {
    [ "/proc/$dev/exe" -ef "$(command -v quorate)" ]
    local code=0
    quorate call add 1 --endpoints tcp://127.0.0.1:1 --timeout 100ms || code=$?
    [ $code = 3 ]
}

# check_licenses DIRECTORY: looks for Quorate's licences, and the notices of wasmtime, QuickJS and its C library.
check_licenses() {
    grep 'Permission is hereby granted' "$1/LICENSE-MIT"
    grep 'Apache License' "$1/LICENSE-APACHE"
    grep '^======== wasmtime v' "$1/third-party-notices"
    grep 'Fabrice Bellard' "$1/third-party-notices"
    grep 'wasi-libc' "$1/third-party-notices"
}
