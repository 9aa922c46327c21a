# shellcheck shell=bash
# Functions for seats.rs and without_seats.rs. They cause failures and check the results, between the sections of the manual.
#
# They run on the operator's machine. Seat N is on the server 10.0.0.N. There, `quorate cluster status` is a function
# that retries until the cluster is healthy, and `command quorate` runs the CLI only once.

# on SEAT COMMAND...: runs a command on the server of a seat.
on() {
    # shellcheck disable=SC2029 # The arguments are meant to expand here.
    ssh "root@10.0.0.$1" "${@:2}"
}

# Repeats a command until it succeeds. Ends the script after 90 attempts.
wait_until() {
    for _ in {1..90}; do
        if "$@"; then return; fi
        sleep 1
    done
    exit 1
}

# Succeeds if the cluster's status contains a text, whether the cluster is healthy or not.
status_says() {
    (command quorate cluster status 2>&1 || true) | grep -F "$1" > /dev/null
}

has_voters() {
    [ "$(command quorate cluster status -o json | jq -r '[.members[] | select(.voter) | .id] | join(" ")')" = "$*" ]
}

# check_voters ID...: waits until exactly these nodes vote, and the cluster is healthy.
check_voters() {
    wait_until has_voters "$@"
    quorate cluster status
}

# Checks that `cluster form` does not form a second cluster.
check_repeated_form() {
    quorate cluster form --admin 10.0.0.3:7402 | grep 'exists already'
}

# lose_disk SEAT: restarts the node of a seat with an empty data directory.
lose_disk() {
    on "$1" "systemctl stop quorate && find /var/lib/quorate -mindepth 1 -delete && systemctl restart quorate"
}

# readyz SEAT [CURL_OPTION...]: prints the readiness of a seat's node.
readyz() {
    curl --silent --cacert prod/ca.crt --cert prod/admin/tls.crt --key prod/admin/tls.key "${@:2}" \
        "https://10.0.0.$1:7402/readyz"
}

# check_replacement SEAT NEW_ID: checks that the seat's new node waits at first, and is ready only when it votes.
check_replacement() {
    wait_until status_says "waits for seat $1: node $1 is replaced when it has been silent for 30 s"
    wait_until readyz "$1" --fail
    (command quorate cluster status -o json || true) | jq -e --arg id "$2" '.members[] | select(.id == $id) | .voter'
    quorate cluster status
    quorate cluster hash
}

# After seats 1 and 2 have lost their disks, checks that their nodes name the repair, and form no new cluster.
check_nodes_wait_for_a_repair() {
    wait_until status_says 'waits for seat 1: no majority: 1 of 3 voters answer'
    wait_until status_says 'waits for seat 2: no majority: 1 of 3 voters answer'
    wait_until on 1 "grep -F 'quorate repair quorum' /var/log/quorate.log"
    readyz 2 | grep -F 'quorate repair quorum'
    (command quorate cluster form --admin 10.0.0.1:7402 2>&1 || true) | grep 'node 3 belongs to a cluster'
}

# Restarts the nodes so that they call each other by host names. At first, these names do not resolve.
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

# move_name SEAT ADDRESS: points the seat's host name to another address. After its next start, the node listens for
# other nodes only there.
move_name() {
    on "$1" "ip address add $2/24 dev eth0 && sed -i 's|^raft = .*|raft = \"tcp://$2:7401\"|' /etc/quorate/quorate.toml"
    for n in 1 2 3; do on "$n" "sed -i 's/.* seat$1.test/$2 seat$1.test/' /etc/hosts"; done
}
