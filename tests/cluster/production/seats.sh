# shellcheck shell=bash
# Has the failures and the checks between the sections of docs/run/seats.md.

# Runs a command on the host of a seat.
on() {
    # shellcheck disable=SC2029 # The arguments are meant to expand here.
    ssh "root@10.0.0.$1" "${@:2}"
}

wait_until() {
    for _ in {1..90}; do
        if "$@"; then return; fi
        sleep 1
    done
    exit 1
}

status_says() {
    (command quorate cluster status 2>&1 || true) | grep -F "$1" > /dev/null
}

has_voters() {
    [ "$(command quorate cluster status -o json | jq -r '[.members[] | select(.voter) | .id] | join(" ")')" = "$*" ]
}

check_voters() {
    wait_until has_voters "$@"
    quorate cluster status
}

check_repeated_form() {
    quorate cluster form --admin 10.0.0.3:7402 | grep 'exists already'
}

lose_disk() {
    on "$1" "systemctl stop quorate && find /var/lib/quorate -mindepth 1 -delete && systemctl restart quorate"
}

readyz() {
    curl --silent --cacert prod/ca.crt --cert prod/admin/tls.crt --key prod/admin/tls.key "${@:2}" \
        "https://10.0.0.$1:7402/readyz"
}

# The node of a seat waits, and is ready only when it votes with its new id.
check_replacement() {
    wait_until status_says "waits for seat $1: node $1 is replaced when it has been silent for 30 s"
    wait_until readyz "$1" --fail
    (command quorate cluster status -o json || true) | jq -e --arg id "$2" '.members[] | select(.id == $id) | .voter'
    quorate cluster status
    quorate cluster hash
}

check_nodes_wait_for_a_repair() {
    wait_until status_says 'waits for seat 1: no majority: 1 of 3 voters answer'
    wait_until status_says 'waits for seat 2: no majority: 1 of 3 voters answer'
    wait_until on 1 "grep -F 'quorate repair quorum' /var/log/quorate.log"
    readyz 2 | grep -F 'quorate repair quorum'
    (command quorate cluster form --admin 10.0.0.1:7402 2>&1 || true) | grep 'node 3 belongs to a cluster'
}

# Restarts the nodes with names for each other. At first, the names have no address.
use_names() {
    for n in 1 2 3; do
        on "$n" "sed -Ei 's|tcp://10.0.0.(.):7401|tcp://seat\\1.test:7401|' /etc/quorate/quorate.toml"
        on "$n" systemctl stop quorate
    done
    for n in 1 2 3; do on "$n" systemctl restart quorate; done
    for n in 1 2 3; do
        on "$n" "for n in 1 2 3; do echo 10.0.0.\$n seat\$n.test; done >> /etc/hosts"
    done
    for n in 1 2 3; do wait_until status_says "seat$n.test:7401"; done
    quorate cluster status
}

# Gives the name of a seat another address. After its next start, the node listens for other nodes only there.
move_name() {
    on "$1" "ip address add $2/24 dev eth0 && sed -i 's|^raft = .*|raft = \"tcp://$2:7401\"|' /etc/quorate/quorate.toml"
    for n in 1 2 3; do on "$n" "sed -i 's/.* seat$1.test/$2 seat$1.test/' /etc/hosts"; done
}
