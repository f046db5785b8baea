# shellcheck shell=sh
# Prepended to the scripts that edit the keys of links.
link_home=${DSAU_ROOT:-}/var/opt/dsau/cfengine/link
link_drop_in=${DSAU_ROOT:-}/etc/ssh/sshd_config.d/zz-dsau-link.conf

# edit_keys FILE WORDS [LINES]: removes the lines that have one of these words, and appends others. Both are separated by newlines.
# A new file has the mode that the umask gives it.
edit_keys() {
    [ -e "$1" ] || [ -n "${3-}" ] || return 0
    [ -e "$1" ] || : >"$1"
    set -- "$(readlink -f "$1")" "$2" "${3-}"
    cp -a "$1" "$1.$$.new"
    if ! { { grep -avF -e "$2" "$1" || [ $? = 1 ]; } && { [ -z "$3" ] || printf '%s\n' "$3"; }; } >"$1.$$.new"; then
        rm -f "$1.$$.new"
        return 1
    fi
    sync "$1.$$.new" 2>/dev/null || :
    mv -f "$1.$$.new" "$1"
}

reload_sshd() {
    if [ -d /run/systemd/system ]; then
        systemctl try-reload-or-restart ssh.service 2>/dev/null || systemctl try-reload-or-restart sshd.service
    else
        kill -HUP "$(cat /run/sshd.pid)"
    fi
    # sshd opens its port anew.
    sleep 1
}

# Revokes the login of the master's link. Keys with which this host is a jump host stay.
revoke_link() {
    edit_keys "$link_home/.ssh/authorized_keys" ' dsau-link'
    if [ ! -s "$link_home/.ssh/authorized_keys" ] && [ -e "$link_drop_in" ]; then
        rm -f "$link_drop_in"
        # The agent would otherwise report that sshd has not read its configuration.
        reload_sshd >&2 || :
    fi
}

# Takes this host off the route ssh.
end_link() {
    rm -rf "$link_home/master" "$link_home/relay/sources"
    revoke_link
}
