# shellcheck shell=bash
# Builds the packages of all systems on x86-64, and gives them to pip, npm, dpkg and skopeo. A few lines of C stand in
# for Quorate, which takes too long to compile three times. PYTHON is a Python with the package ziglang, whose C
# compiler builds for all systems. PACKAGING is the directory packaging/.

# Compress little, to save time.
export COMPRESSION_LEVEL=1 DPKG_DEB_COMPRESSOR_TYPE=none
cat > program.c <<'C'
#include <netdb.h>
#include <stdio.h>
#include <threads.h>

int main(void) {
    struct addrinfo *found;
    // This function is new in glibc 2.28, so the packages must ask for that version.
    thrd_yield();
    return getaddrinfo("127.0.0.1", NULL, NULL, &found) || puts("the program runs") < 0;
}
C
"$PYTHON" -m ziglang cc -s -target x86_64-linux-gnu.2.28 -o x86 program.c
"$PYTHON" -m ziglang cc -s -target aarch64-linux-gnu.2.28 -o arm program.c
"$PYTHON" -m ziglang cc -s -target aarch64-macos.13.0 -o mac -x c - <<< 'int main(void) { return 0; }'

# build KIND PROGRAM: builds a package with the version 1.2.3, and prints its path.
build() {
    "$PACKAGING/$1/build" "$2" 1.2.3 .
}

refused() {
    if "$@"; then exit 1; fi
}

# install_wheel PLATFORM FILE
install_wheel() {
    "$PYTHON" -m pip install --no-index --only-binary :all: --target "pip-$1" --platform "$1" "$2"
}

# The tarball has the program, and the notices of the crates for its system.
build tarball mac
tar -xf quorate-1.2.3-macos-aarch64.tar.gz
cmp mac quorate-1.2.3/bin/quorate
grep '^======== security-framework v' quorate-1.2.3/third-party-notices

# pip accepts a wheel only for a system that is new enough. manylinux2014 stands for glibc 2.17.
wheel=$(build wheel arm)
install_wheel manylinux_2_28_aarch64 "$wheel"
cmp arm pip-manylinux_2_28_aarch64/bin/quorate
refused install_wheel manylinux2014_aarch64 "$wheel"
wheel=$(build wheel mac)
install_wheel macosx_13_0_arm64 "$wheel"
refused install_wheel macosx_12_0_arm64 "$wheel"

# npm refuses the package of another system, and names that system.
build npm mac
refused npm install --offline --prefix npm ./quorate-cli-1.2.3-darwin-arm64.tgz 2> npm.log
grep 'wanted {"os":"darwin","cpu":"arm64"}' npm.log

# The Debian package gets its completions by running the program, here under an emulator. So they contain the only line
# that the stand-in prints.
build debian arm
[ "$(dpkg-deb --field quorate_1.2.3_arm64.deb Architecture)" = arm64 ]
dpkg-deb --field quorate_1.2.3_arm64.deb Depends | grep '^libc6 (>= 2.28), systemd'
dpkg-deb --extract quorate_1.2.3_arm64.deb debian
grep 'the program runs' debian/usr/share/bash-completion/completions/quorate
# macOS has no Debian package and no image.
refused build debian mac
refused build image mac

# The merged image has the program of each CPU, with its libraries. Unpack the only layer of each CPU, and run the
# program with these libraries. `[7:]` removes `sha256:` from the layer's digest, which leaves the name of its file.
image=$("$PACKAGING/image/merge" 1.2.3 . "$(build image x86)" "$(build image arm)")
for cpu in amd64 arm64; do
    skopeo --override-arch $cpu --tmpdir . copy "oci-archive:$image" "dir:image-$cpu"
    mkdir $cpu
    tar -xf "image-$cpu/$(jq --raw-output '.layers[0].digest[7:]' image-$cpu/manifest.json)" -C $cpu
done
amd64/lib64/ld-linux-x86-64.so.2 --library-path amd64/lib/x86_64-linux-gnu amd64/usr/bin/quorate
qemu-aarch64-static -L "$PWD/arm64" arm64/usr/bin/quorate
