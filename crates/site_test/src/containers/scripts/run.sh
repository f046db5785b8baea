#!/bin/bash
# run.sh FILE: runs a script of a tests directory, whose path is below the top of the site, and says where it has failed.
set -eET -o pipefail
# shellcheck source=functions.sh
. /opt/cftest/functions.sh

# Prints the innermost place in a script of the site, which may be the call of a function. cftest reads this line.
cftest_failed() {
    local status=$? command=$BASH_COMMAND comparison=${cftest_test-} depth
    # A subshell fails the command that has started it, unless that tests its status.
    [ "$BASH_SUBSHELL" = 0 ] || return $status
    trap - DEBUG ERR EXIT
    [ $status != 0 ] || return 0
    [[ $command != "return \$cftest_result" ]] || echo "$comparison" >&"$cftest_output"
    for ((depth = 1; depth < ${#BASH_SOURCE[@]}; depth++)); do
        local file line=${BASH_LINENO[depth - 1]}
        file=$(cd "$cftest_directory" && realpath -m -- "${BASH_SOURCE[depth]}")
        [[ $file == /opt/cftest/tests/* ]] || continue
        command=$(sed -n "${line}s/^ *//p" "$file")
        printf '\ncftest-failed\t%s\t%s\t%s\n' "${file#/opt/cftest/tests/}" "$line" "$command" >&"$cftest_output"
        # The lines that have called a function of the script follow.
    done
    exit $status
}

# The line of a failed comparison lacks the values, so these keep them.
cftest_compare() {
    local cftest_result=0
    builtin "$@" || cftest_result=$?
    cftest_test="this is false: ${*@Q}"
    return $cftest_result
}
test() { cftest_compare test "$@"; }
function [ { cftest_compare [ "$@"; }

# cftest_watch STATUS LINE: runs before each command. Reports a line of the script that has failed without ending it, if that line is a
# list with && or begins with !. cftest reads the report.
cftest_watch() {
    [[ ${FUNCNAME[1]} == source && ${BASH_SOURCE[1]} == "$cftest_script" && $2 != "$cftest_line" ]] || return 0
    if [[ $1 != 0 ]] && sed -n "${cftest_line}p" "$cftest_script" | grep -vE '^ *(if|elif|while|until) |\|\||(&&|\\|\{) *$' | grep -E '^ *! | && ' >/dev/null; then
        printf '\ncftest-ignored\t%s:%s\n' "${cftest_script#/opt/cftest/tests/}" "$cftest_line" >&"$cftest_output"
    fi
    cftest_line=$2
}

exec {cftest_output}>&1
cftest_line=1
cftest_script=/opt/cftest/tests/$1
cftest_directory=${cftest_script%/*}
cd "$cftest_directory"
shift
trap cftest_failed ERR
trap 'cftest_watch $? $LINENO "$_"' DEBUG
# shellcheck source=/dev/null
. "$cftest_script"
