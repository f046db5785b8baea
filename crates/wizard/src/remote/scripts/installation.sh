# shellcheck shell=sh
# shellcheck disable=SC2154 # daemons.sh sets R and work
# Prepended to the scripts that install dsau. Their $1 is "install"; "upgrade", which checks the stored policy first; or "check", which
# only does that.
set -eu
umask 022
export LC_ALL=C
mode=$1
shift
# Not below /tmp, which may be mounted noexec.
new=$R/opt/.dsau-new
rm -rf "$new"
trap 'rm -rf "$new"' EXIT
mkdir -p "$new"

# require_room KIB: fails unless that much is free, and 16 MiB for the other files. A disk that fills up would leave half an installation.
require_room() {
    free=$(df -Pk "$new" | awk 'END { print $4 }')
    [ "$free" -ge $(($1 + 16384)) ] || { echo "/opt has $((free / 1024)) MiB free, and needs $(($1 / 1024 + 16))" >&2; exit 1; }
}

# check_policy DSAU CFSERVD: exits with 95 and prints their messages if these programs refuse the stored policy.
check_policy() {
    # The loader names what is missing, such as a version of the C library.
    "$1" --version >/dev/null
    "$2" --version >/dev/null
    [ "$mode" != install ] || return 0
    # A host that has never run has only the files that the wizard has put there.
    first=
    [ -e "$work/inputs/cfagent.conf" ] || first=--file=update.conf
    {
        CFINPUTS=$work/inputs "$1" cfagent --parse-only --dry-run --no-warn --exit-status ${first:+"$first"} &&
            { [ ! -e "$work/inputs/cfservd.conf" ] || CFINPUTS=$work/inputs "$2" --parse-only; }
    } >"$new/said" 2>&1 || { head -n 20 "$new/said"; exit 95; }
    [ "$mode" != check ] || exit 0
}

# Waits for the end of a trial and of a run, and takes the lock of the agent as descriptor 8. Exits with 94 after two minutes.
exclude_agent() {
    [ -d "$work/state" ] && command -v flock >/dev/null || return 0
    (umask 077 && : >>"$work/state/agent.lock")
    exec 8<"$work/state/agent.lock"
    tries=60
    until [ -z "$(processes_with --await-confirm)" ] && flock -n 8; do
        [ $((tries -= 1)) -gt 0 ] || exit 94
        sleep 2
    done
    # An agent would take the last holder for one that is stuck, and kill the process with its ID.
    echo "$$ $(date +%s)" >"$work/state/agent.lock"
}

# replace COMMAND...: installs dsau with that command, and gives each running daemon its new program.
replace() {
    exclude_agent
    running=$(daemons | cut -d ' ' -f 1 | grep -vx cflink || :)
    {
        "$@"
        replaced_daemons | while read -r daemon pid; do
            case $daemon in
            # The master logs in again.
            cflink) kill "$pid" || : ;;
            clog*) systemctl restart "$daemon" ;;
            *) "$R/sbin/init.d/$daemon" restart ;;
            esac </dev/null >"$new/said" 2>&1 || { cat "$new/said" >&2; exit 1; }
        done
    } 8<&-
    for daemon in $running; do
        daemons | grep -q "^$daemon " || { echo "$daemon does not run after the installation" >&2; exit 1; }
    done
}
