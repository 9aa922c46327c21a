# shellcheck shell=bash disable=SC2034
# The start of each script that builds a package. They have the same arguments:
#
#   packaging/KIND/build PROGRAM VERSION FOLDER
#
# A script prints the path of its package, which is in FOLDER. The same program and commit lead to the
# same package, byte for byte. COMPRESSION_LEVEL is from 1 to 9. The scripts run on Linux, but PROGRAM may be
# for any target of `packaging/compile`.
set -euo pipefail
umask 022
export LC_ALL=C TZ=UTC
program=$(realpath "$1")
version=$2
folder=$(realpath "$3")
sources=$(realpath "$(dirname "$0")/../..")
level=${COMPRESSION_LEVEL:-6}
time=$(git -C "$sources" log -1 --format=%ct)
summary="Hosts replicated state machines written as WebAssembly modules"
license="MIT OR Apache-2.0"

fail() {
    echo "$0: $*" >&2
    exit 1
}

# word OFFSET: prints the number in four bytes of the program.
word() {
    echo $(($(od --address-radix=n --format=u4 --skip-bytes="$1" --read-bytes=4 "$program")))
}

# Sets `glibc` to the oldest version with which the program starts. The packages promise that it needs no other library.
inspect_linux_program() {
    glibc=$(readelf --version-info "$program" | sed 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/' |
        sed -n 's/.*Name: GLIBC_\(2\.[0-9]*\).*/\1/p' | sort --version-sort | tail -n 1)
    [ -n "$glibc" ] || fail "$program does not use glibc"
    libraries=$(readelf --dynamic "$program" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p')
    for library in $libraries; do
        case ${library%%.*} in
            ld-linux-* | libc | libdl | libgcc_s | libm | libpthread | librt | libutil) ;;
            *) fail "$program needs $library, which not every system has" ;;
        esac
    done
}

# Sets `macos` to the oldest major version with which the program starts. The load commands of Mach-O follow a
# header of 32 bytes, and each begins with its type and its size.
inspect_macos_program() {
    # Offsets of fields: the number of commands in the header, and two fields within a command.
    local count_field=16 size_field=4 oldest_version_field=12
    local offset=32 lc_build_version=50 left
    for ((left = $(word $count_field); left > 0; left--)); do
        if [ "$(word $offset)" = $lc_build_version ]; then
            # The major version is in the upper 16 bits.
            macos=$(($(word $((offset + oldest_version_field))) >> 16))
            return
        fi
        offset=$((offset + $(word $((offset + size_field)))))
    done
    fail "$program names no version of macOS"
}

# The first bytes of the file tell its format and its CPU.
case $(od --address-radix=n --format=x1 --width=20 --read-bytes=20 "$program") in
    ' 7f 45 4c 46'*' 3e 00') system=linux cpu=x86_64 target=x86_64-unknown-linux-gnu ;;
    ' 7f 45 4c 46'*' b7 00') system=linux cpu=aarch64 target=aarch64-unknown-linux-gnu ;;
    ' cf fa ed fe 0c 00 00 01'*) system=macos cpu=aarch64 target=aarch64-apple-darwin ;;
    *) fail "$program is not a program for Linux on x86-64 or AArch64, or for macOS on Apple silicon" ;;
esac
case $system in
    linux) inspect_linux_program ;;
    macos) inspect_macos_program ;;
esac
# Each kind of package has its own name for a CPU. Images use the names of Debian.
case $cpu in
    x86_64) npm_cpu=x64 debian_cpu=amd64 ;;
    aarch64) npm_cpu=arm64 debian_cpu=arm64 ;;
esac

is_native() {
    [ "$system-$cpu" = "linux-$(uname --machine)" ]
}

# Sets `library_dir` to the directory with glibc for the program's CPU, and `debian_suffix` to the end of the names
# of its Debian packages.
find_glibc() {
    [ "$system" = linux ] || fail "this package is only for Linux"
    if is_native; then
        library_dir=/lib/$cpu-linux-gnu debian_suffix=:$debian_cpu
    else
        library_dir=/usr/$cpu-linux-gnu/lib debian_suffix=-$debian_cpu-cross
        [[ -e $library_dir/libc.so.6 && -e $library_dir/libgcc_s.so.1 ]] ||
            fail "no libraries for $cpu; apt-get install libc6$debian_suffix libgcc-s1$debian_suffix"
    fi
}

build=$(mktemp -d)
trap 'rm -r "$build"' EXIT
cd "$build"

# add_program DIRECTORY: `strip` knows only the programs of this machine. A release has no symbols anyway.
add_program() {
    install -D "$program" "$1/quorate"
    if is_native; then strip "$1/quorate"; fi
}

# add_licenses DIRECTORY
add_licenses() {
    install -D -m 644 -t "$1" "$sources"/LICENSE-*
    "$sources/packaging/notices" "$target" > "$1/third-party-notices"
}

# Prints the paths of the manual's pages, and of the files that their commands need.
list_manual() {
    (cd "$sources" && find ./*.md docs tools/bench/README.md packaging/helm -type f ! -name book.toml &&
        git ls-files modules/examples/counter-{c,zig,assemblyscript} modules/built-in/counter/behaviour.jsonl)
}

# add_manual DIRECTORY: hints of the program name its pages by their paths in the repository.
add_manual() {
    (list_manual && cd "$sources" &&
        ls packaging/*.service packaging/*.timer packaging/prometheus/alerts.yml packaging/grafana/*.json) | while read -r file; do
        install -D -m 644 "$sources/$file" "$1/$file"
    done
}

# archive ARGUMENTS...: runs tar, and keeps the clock and the users of this machine out of the archive.
archive() {
    tar --format=gnu --sort=name --mtime="@$time" --numeric-owner --owner=0 --group=0 "$@"
}

# finish FILE: moves the package to FOLDER only when it is complete.
finish() {
    mv "$1" "$folder/"
    echo "$folder/$1"
}
