# shellcheck shell=sh disable=SC2154 # session.rs puts the variables before this text.
# The host's side of an ssh session of `curia-bench hosts`: describes the host, receives the two programs into a new
# folder, and runs the helper there. The folder is removed when this shell ends, and nothing else ever is.
#
# The shell reads this text from standard input, and later the programs. The other side sends more only after each
# answer, so no reader takes bytes that are meant for the next one.

answer() {
    printf '\ncuria-bench: %s\n' "$*"
}

# The field before the percentage, because the name of a file system may contain spaces.
free_kib() {
    previous=unknown
    for field in $(LC_ALL=C df -Pk .); do
        case $field in [0-9]*%) break ;; esac
        previous=$field
    done
    echo "$previous"
}

# watch_copy FILE PID: ends the copy when the file stops growing, as it does when a connection is lost silently.
watch_copy() {
    idle=0 previous=
    while [ $idle -lt "$silence_seconds" ]; do
        sleep 1
        size=$(wc -c <"$1") || return
        if [ "$size" = "$previous" ]; then idle=$((idle + 1)); else idle=0; fi
        previous=$size
    done
    kill "$2"
}

# receive NAME BYTES
receive() {
    answer ready
    head -c "$2" <&3 >"$folder/$1" &
    copy=$!
    watch_copy "$folder/$1" $copy >/dev/null 2>&1 &
    watchdog=$!
    wait $copy 2>/dev/null
    kill $watchdog 2>/dev/null
    [ $(($(wc -c <"$folder/$1"))) = "$2" ] && chmod 700 "$folder/$1"
}

main() {
    set -f
    umask 077
    exec 3<&0
    free=unusable
    if cd "$directory" 2>/dev/null && [ -w . ]; then free=$(free_kib); fi
    # shellcheck disable=SC2086 # The third word is the address at which ssh reached this host.
    set -- $SSH_CONNECTION
    answer "$(uname -s) $(uname -m) $free ${3:-unknown}"
    read -r _ || exit

    folder=$PWD/$folder_name
    # A trapped signal waits for the running command, so none separates mkdir from the trap that undoes it.
    trap : HUP INT PIPE TERM
    mkdir "$folder" || exit
    trap 'cd / && rm -rf "$folder"' EXIT
    trap exit HUP INT PIPE TERM
    receive curia-bench "$bench_bytes" && receive curia "$curia_bytes" && cd "$folder" || exit
    if ! ./curia-bench --version >/dev/null || ! ./curia version >/dev/null; then
        answer unrunnable
        exit
    fi
    answer runnable
    ./curia-bench host-helper --silence-seconds "$silence_seconds" 3<&-
}
