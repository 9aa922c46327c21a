# shellcheck shell=bash
# Uses the counter in 16 sessions while counter_upgrade.sh upgrades it and goes back, and checks all responses.

wait_until_ready() {
    for _ in $(seq 300); do
        quorate query '{"get":{"name":"visits"}}' > /dev/null 2>&1 && return
        sleep 1
    done
    return 1
}

start_users() {
    use_session() {
        until [ -e stop ]; do
            quorate call '{"add":{"name":"visits","amount":1}}' --session "@session.$1" -o json >> "answers.$1"
        done
    }
    users=
    for number in $(seq 16); do
        quorate session new > "session.$number"
        use_session "$number" &
        users="$users $!"
    done
    sleep 1
}

# Each response has a log index and a value. In the order of the log, the values are 6, 7, 8 and so on. A missing
# value is a lost command, and a repeated one is a command that took effect twice.
#
# `check_users` sets `up` and `down` to the log indexes of the upgrade and of the rollback. Between them, version 2
# responds, and adds a third number: the count of its additions.
#
# The values begin at 6, because counter_upgrade.sh adds 5 before it starts the users.
CHECK='{
    is_second = $1 >= up && $1 < down
    if ($2 != NR + 5) fail("the value should be " NR + 5)
    if (NF != (is_second ? 3 : 2)) fail("the other version should have answered")
    if (is_second && $3 != ++adds) fail("there were " adds " additions")
    answers[is_second + 1]++
}
function fail(why) {
    print "entry " $1 ": " why ", of " up " and " down ": " $0
    failed = 1
    exit 1
}
END {
    if (failed) exit 1
    print answers[1] + 0 " answers of version 1, " answers[2] + 0 " of version 2, all of them right"
    if (!answers[1] || !answers[2]) exit 1
}
'

check() {
    sed 's/[^0-9]\{1,\}/ /g' answers.* | sort -k 1,1n -k 2,2n | awk -v up="$up" -v down="$down" "$CHECK"
}

check_users() {
    sleep 1
    touch stop
    for user in $users; do
        wait "$user"
    done
    quorate cluster hash
    activations=$(quorate module list -o json | grep -o '"index":"[0-9]*"' | tr -dc '0-9\n' | tail -n 2)
    up=$(echo "$activations" | head -n 1)
    down=$(echo "$activations" | tail -n 1)
    check
}

# Checks that `check` finds wrong answers.
tamper() {
    refuses() {
        if check; then
            echo "the checker takes $1"
            exit 90
        fi
    }
    cp answers.1 kept
    head -n 1 kept >> answers.1
    refuses "an answer that is there twice"
    sed 1d kept > answers.1
    refuses "an answer that is missing"
    cp kept answers.1
    (up=$((down - 1)); refuses "answers of version 2 while version 1 was active")
    (down=$((up + 1)); refuses "answers of version 2 after the rollback")
    check
}
