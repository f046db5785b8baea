#!/bin/bash
# Functions for the external scripts of modular packages, which source this file as $SG_UTILS; see cmpkgmodules(5).

# sg_log LEVEL TEXT...: a line in the log of the package. All levels are logged.
sg_log() {
    shift
    echo "$(date '+%b %e %H:%M:%S') - Node \"${SG_NODE:-$(hostname -s)}\": ${0##*/}: $*"
}

# Sets the parameters of the package as variables: those that it runs with, or by hand those that are applied.
sg_source_pkg_env() {
    local sg_assignments
    if [ -n "${SG_ENV_FILE-}" ]; then
        sg_assignments=$(cat "$SG_ENV_FILE") || return
    else
        sg_assignments=$(cmgetpkgenv "${SG_PACKAGE:?the name of the package}") || return
    fi
    eval "$sg_assignments"
}
