# shellcheck shell=sh
# Becomes the user's shell, which reads the command $C. $S is "setsid" or empty. SHLVL keeps bash from reading .bashrc a
# second time.
r() {
    # shellcheck disable=SC2086 # $S may be empty
    SHLVL=1 exec $S "${SHELL:-/bin/sh}" -c "$C"
}
