# shellcheck shell=bash disable=SC2034
# The start of each script that builds a package, except that for Debian. They have the same arguments:
#
#   packaging/KIND/build PROGRAM VERSION FOLDER
#
# A script prints the path of its package, which is in FOLDER. The same program and commit lead to the
# same package, byte for byte. COMPRESSION_LEVEL is from 1 to 9.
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

# Each kind of package has its own name for a CPU.
case $(readelf --file-header "$program") in
    *X86-64*) cpu=x86_64 npm_cpu=x64 image_cpu=amd64 ;;
    *AArch64*) cpu=aarch64 npm_cpu=arm64 image_cpu=arm64 ;;
    *) fail "$program is no Linux program for x86-64 or AArch64" ;;
esac

# The oldest glibc with which the program starts. The packages promise that it needs no other library.
glibc=$(readelf --version-info "$program" | sed 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/' |
    sed -n 's/.*Name: GLIBC_\(2\.[0-9]*\).*/\1/p' | sort --version-sort | tail -n 1)
[ -n "$glibc" ] || fail "$program does not use glibc"
for library in $(readelf --dynamic "$program" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
    case ${library%%.*} in
        ld-linux-* | libc | libdl | libgcc_s | libm | libpthread | librt | libutil) ;;
        *) fail "$program needs $library, which not every system has" ;;
    esac
done

build=$(mktemp -d)
trap 'rm -r "$build"' EXIT
cd "$build"

# add_program DIRECTORY
add_program() {
    install -D --strip "$program" "$1/quorate"
}

# add_licenses DIRECTORY
add_licenses() {
    install -D -m 644 -t "$1" "$sources"/LICENSE-*
    "$sources/packaging/notices" > "$1/third-party-notices"
}

# add_manual DIRECTORY: hints of the program name its pages by their paths in the repository.
add_manual() {
    (cd "$sources" && find ./*.md docs tools/bench/README.md -type f ! -name book.toml &&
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
