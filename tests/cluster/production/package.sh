# Installs, upgrades and removes the Debian package. production.rs runs this on a test server, with two packages of the
# same program: the current version, and 9.0.0 for the upgrade. The script `systemctl` in this directory stands in for
# systemd, and writes the node's process id to /run/quorate.pid.
set -x
# A Debian image for containers has this file, which keeps packages from stopping services. A server has none.
rm -f /usr/sbin/policy-rc.d
dpkg -i quorate_0.*_amd64.deb
quorate version
man quorate-cluster-status | grep 'quorate cluster status -o json'
systemd-analyze verify quorate.service quorate-backup.service quorate-backup-verify.timer quorate-mirror.service
systemd-analyze verify quorate@a.service quorate-backup@a.service quorate-backup-verify@a.timer
# The package has checksums, without which `dpkg --verify` would check nothing.
grep -q usr/bin/quorate /var/lib/dpkg/info/quorate.md5sums
[ -z "$(dpkg --verify quorate)" ]
# It has no conffile, about which dpkg could ask during an upgrade.
[ ! -e /var/lib/dpkg/info/quorate.conffiles ]

# The package has each page that the CLI, the unit or the configuration names.
doc=/usr/share/doc/quorate
pages=$(grep -Eaho 'docs/[a-z0-9/-]+\.md' /usr/bin/quorate /usr/lib/systemd/system/quorate*.service /etc/quorate/quorate.toml)
(cd $doc && ls -L README.md CHANGELOG.md docs/reference/performance.svg tools/bench/README.md packaging/prometheus/alerts.yml \
    packaging/helm/values.yaml modules/examples/counter-c/quorate.h $pages > /dev/null)

# The notices cover linked crates and their C code, such as QuickJS by Bellard and mimalloc by Leijen, but no crate
# that only tests use.
zcat $doc/third-party-notices.gz > notices
grep '^======== wasmtime v' notices
grep '^======== openraft v' notices
grep 'LLVM Exceptions to the Apache 2.0 License' notices
grep 'Microsoft Corporation, Daan Leijen' notices
grep 'Fabrice Bellard' notices
[ -z "$(grep '^======== proptest v' notices)" ]

# Bash completes a command. The variables and the call imitate a press of Tab after `quorate clus`.
source /usr/share/bash-completion/completions/quorate
COMP_WORDS=(quorate clus) COMP_CWORD=1 COMP_TYPE=9
_clap_complete_quorate quorate clus quorate
[ "${COMPREPLY[*]}" = cluster ]

# The node of a new package works, and other servers cannot connect to it.
systemctl enable --now quorate
quorate cluster form --timeout 1m
quorate cluster status --wait 10m
quorate call '{"set":{"key":"a","value":"1"}}'
[ -z "$(ss --tcp --listening --numeric --no-header | awk '$4 !~ /^127\.0\.0\.1:/')" ]

# An upgrade keeps the configuration, and the old program runs until the operator restarts it.
echo '# changed' >> /etc/quorate/quorate.toml
node=$(cat /run/quorate.pid)
dpkg -i quorate_9.0.0_amd64.deb
grep '# changed' /etc/quorate/quorate.toml
[ -e "/proc/$node" ]
systemctl restart quorate
[ ! -e "/proc/$node" ]

# Removing the package stops the node, and keeps the data for a later installation.
node=$(cat /run/quorate.pid)
dpkg --purge quorate
[ ! -e "/proc/$node" ]
[ ! -e /usr/bin/quorate ]
[ ! -e /etc/quorate ]
grep -x quorate-relay /run/disabled-units
grep -x quorate-mirror /run/disabled-units
dpkg -i quorate_9.0.0_amd64.deb
systemctl enable --now quorate
quorate cluster status
quorate query '{"get":{"key":"a"}}' | grep '{"value":"1"}'
