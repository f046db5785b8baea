# shellcheck shell=bash
# What the long cluster tests share. The caller sets HERE and NAME, and may set ON_TIMEOUT (seconds) and scratch (a directory
# to remove). The lab is taken down at exit, unless KEEP is set.

lab() { "$HERE/lab" -n "$NAME" "$@"; }
on() { timeout "${T:-${ON_TIMEOUT:-0}}" "$HERE/lab" -n "$NAME" sh "$@"; }
# shellcheck source=/dev/null
. "$HERE/logins"

finish() {
    local status=$?
    trap - EXIT
    [ -n "${KEEP-}" ] || lab down || status=1
    [ -z "${scratch-}" ] || rm -rf "$scratch"
    exit $status
}
trap finish EXIT
trap 'exit 130' INT TERM

# within SECONDS COMMAND...: repeats the command until it succeeds.
within() {
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.3
    done
}

# package_node PACKAGE HOST: prints the node that runs the package, according to HOST.
package_node() {
    on "$2" "cmviewcl -p $1" 2>/dev/null | awk -v p="$1" '$1 == p && $2 == "up" { print $5; found = 1 } END { exit !found }'
}

scenario=setup failed=0

# wrong TEXT: counts a failure of the current scenario, which continues.
wrong() {
    printf '%s: %s: %s\n' "${0##*/}" "$scenario" "$*" >&2
    failed=$((failed + 1))
}

# run_scenarios CHECK NAME...: calls each function, then CHECK, and exits with 1 if one failed. Every command that fails
# outside a condition counts, so a scenario whose fault could not be injected does not pass.
run_scenarios() {
    local check=$1 scenario_start failed_before
    shift
    echo "set up in $SECONDS s"
    set +e -E
    trap '[ "$BASH_SUBSHELL" != 0 ] || wrong "line $LINENO failed: $BASH_COMMAND"' ERR
    for scenario; do
        scenario_start=$SECONDS failed_before=$failed
        "$scenario"
        "$check"
        printf '%-30s %4d s  %s\n' "$scenario" $((SECONDS - scenario_start)) "$([ "$failed" = "$failed_before" ] && echo passed || echo FAILED)"
    done
    trap - ERR
    set -e +E
    [ "$failed" = 0 ] || { echo "${0##*/}: $failed failures" >&2; exit 1; }
    echo "all passed, in $SECONDS s"
}

# must HOST LINE: runs the line, and shows its output only if it fails.
must() {
    local output
    output=$(on "$@" 2>&1) && return
    printf '%s# %s\n%s\n' "$1" "$2" "$output" >&2
    return 1
}

# start_cluster NODE...: creates and starts a cluster of these hosts, which the lab's power switch fences.
start_cluster() {
    logins "$@"
    must "$1" "cmquerycl -C /root/cluster.ascii ${*/#/-n } --fence fence_lab &&
        sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 6000000/' /root/cluster.ascii && cmapplyconf -f -C /root/cluster.ascii && cmruncl"
}

# shows HOST NAME PATTERN: cmviewcl on HOST has a line for this node or package that continues with the pattern.
shows() { on "$1" cmviewcl 2>/dev/null | grep -E "^ +$2 +$3" >/dev/null; }
