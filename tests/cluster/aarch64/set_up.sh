#!/bin/bash
# Writes DIRECTORY/quorate, a script that runs the program for AArch64 under QEMU:
#
#   set_up.sh DIRECTORY ZIG...
#
# ZIG is the command that runs Zig. QUORATE_AARCH64_BINARY names the program. Without it, this script builds one.
set -euo pipefail
shopt -s inherit_errexit
directory=$1
here=$(dirname "$(realpath "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/quorate-tests
target=aarch64-unknown-linux-gnu

mkdir -p "$cache"
# Tests share the cache, so only one of them runs this script at a time.
exec 9> "$cache/aarch64.lock"
flock 9

# Compiles the program, and prints its path. If Rust lacks the library for AArch64, gets it from rustup.
build() {
    if [ ! -d "$("${RUSTC:-rustc}" --print target-libdir --target $target)" ]; then
        timeout 120 rustup target add $target >&2
    fi
    "$here/../../../packaging/compile" $target
}

# Install QEMU 10, because QEMU 7 of Debian 12 needs 2 GiB and several seconds for the address space that a node
# reserves for modules. The sysroot has glibc 2.28, the oldest that Quorate's packages support.
qemu=$cache/qemu-aarch64-10
if [ ! -x "$qemu/bin/qemu-execve-aarch64" ]; then
    micromamba create --yes --channel conda-forge --prefix "$qemu" qemu-execve-aarch64=10.2 sysroot_linux-aarch64=2.28
fi

program=${QUORATE_AARCH64_BINARY:-$(build)}
# With a copy, a build during the test does not replace the program.
cp "$program" "$directory/program"

# A node starts itself again to compile a module, and the library spawn.c makes this work under QEMU. QEMU's own option
# for child processes, -execve, damages their arguments.
"${@:2}" cc -target aarch64-linux-gnu.2.28 -shared -O1 -o "$directory/spawn.so" "$here/spawn.c" -ldl

# Emulate a Neoverse N1, because the default CPU has pointer authentication and SVE, which are slow to emulate.
# `-0` sets argv[0] to the script's path, which spawn.c needs.
cat > "$directory/quorate" << EOF
#!/bin/sh
exec '$qemu/bin/qemu-execve-aarch64' -cpu neoverse-n1 -L '$qemu/aarch64-conda-linux-gnu/sysroot' \\
    -E 'LD_PRELOAD=$directory/spawn.so' -0 "\$0" '$directory/program' "\$@"
EOF
chmod +x "$directory/quorate"
