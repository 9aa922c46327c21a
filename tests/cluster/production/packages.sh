# shellcheck shell=bash
# Functions for the tests of all packages.

# wait_until COMMAND...
wait_until() {
    local -
    set +x
    for _ in {1..600}; do
        "$@" && return
        sleep 0.5
    done
    echo "not in time: $*"
    return 1
}

dev_is_ready() {
    grep -q '^ready' dev.log && return
    kill -0 "$dev" || { cat dev.log; exit 1; }
    return 1
}

# start_dev COMMAND...
start_dev() {
    if command -v cargo rustc; then exit 1; fi
    : > dev.log
    "$@" >> dev.log 2>&1 &
    dev=$!
    wait_until dev_is_ready || { cat dev.log; return 1; }
}

# Ctrl-C reaches the program, which stops its nodes.
interrupt_dev() {
    kill -INT "$dev"
    wait "$dev"
    [ -z "$(ss --tcp --listening --no-header)" ]
}

# The command is the program itself, and the shell gets its exit code.
check_no_wrapper() {
    [ "/proc/$dev/exe" -ef "$(command -v quorate)" ]
    local code=0
    quorate call add 1 --endpoints tcp://127.0.0.1:1 --timeout 100ms || code=$?
    [ $code = 3 ]
}

# check_licenses DIRECTORY
check_licenses() {
    grep 'Permission is hereby granted' "$1/LICENSE-MIT"
    grep 'Apache License' "$1/LICENSE-APACHE"
    grep '^======== wasmtime v' "$1/third-party-notices"
    grep 'Fabrice Bellard' "$1/third-party-notices"
    grep 'wasi-libc' "$1/third-party-notices"
}
