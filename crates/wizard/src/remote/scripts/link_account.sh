# shellcheck shell=sh
# shellcheck disable=SC2154 # link_keys.sh sets link_home and link_drop_in
# Follows sshd.sh and link_keys.sh: the account of links, which owns nothing but the directory of the relay.

# sshd runs a forced command through the user's shell, and refuses an account whose password is locked with '!'.
create_link_account() {
    if ! id cflink >/dev/null 2>&1; then
        useradd --system --user-group --no-create-home --home-dir "$link_home" --shell /bin/sh --password '*' --comment 'dsau link' cflink
    fi
    [ "$(getent passwd cflink | cut -d : -f 6)" = "$link_home" ] || { echo 'the user cflink exists for another purpose' >&2; exit 1; }

    # Root owns the keys, so the account cannot authorize others.
    group=$(id -g cflink)
    install -d -o root -g "$group" -m 750 "$link_home" "$link_home/.ssh"
    install -d -o cflink -g "$group" -m 700 "$link_home/relay"
    /opt/dsau/libexec/selinux_labels install >&2
}

# Prints the settings that sshd lacks to let the account log in with its key.
missing_settings() {
    [ -z "$(sshd_setting cflink allowusers)" ] || sshd_setting cflink allowusers | grep -qx cflink || echo '    AllowUsers cflink'
    [ -z "$(sshd_setting cflink allowgroups)" ] || sshd_setting cflink allowgroups | grep -qx cflink || echo '    AllowGroups cflink'
    [ "$(sshd_setting cflink pubkeyauthentication)" != no ] || echo '    PubkeyAuthentication yes'
    case " $(sshd_setting cflink authorizedkeysfile) " in
    '  ' | *' .ssh/authorized_keys '* | *' %h/.ssh/authorized_keys '*) ;;
    *) echo '    AuthorizedKeysFile .ssh/authorized_keys' ;;
    esac
    case " $(sshd_setting cflink authenticationmethods) " in
    '  ' | ' any ' | *' publickey '*) ;;
    *) echo '    AuthenticationMethods publickey' ;;
    esac
}

# Adds those settings for this account alone, and prints "admitted" if it had to. No other login changes.
admit_link_account() {
    missing=$(missing_settings)
    [ -n "$missing" ] || return 0

    others=$(sshd -T)
    earlier=$(cat "$link_drop_in" 2>/dev/null) || :
    heading=$(printf '%s\n' '# Written by csync_wizard(1): lets the master log in; see cflink(8).' 'Match User cflink')
    if [ -d "${link_drop_in%/*}" ]; then
        (umask 022; printf '%s\n%s\n' "${earlier:-$heading}" "$missing" >"$link_drop_in")
    fi
    if [ "$(sshd -T)" != "$others" ] || [ -n "$(missing_settings)" ]; then
        if [ -n "$earlier" ]; then printf '%s\n' "$earlier" >"$link_drop_in"; else rm -f "$link_drop_in"; fi
        echo "sshd would refuse the user cflink; end sshd_config with 'Match User cflink' and: $(echo "$missing" | sed 's/^ *//' | paste -sd ,)" >&2
        exit 1
    fi
    reload_sshd
    echo admitted
}
