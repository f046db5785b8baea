# shellcheck shell=sh
# shellcheck disable=SC2154 # link_keys.sh sets link_home
# Runs on a jump host, as whoever logs in there. $1 is one of:
#
#   describe               prints what describe_sshd does
#   allow LINES KEYS       authorizes these lines, which have these keys; prints "user NAME" with the account that has them
#   allow-link LINES KEYS  the same for the account of links only; needs root
#   revoke '' KEYS         removes the lines with these keys
#   revoke-link '' KEYS    the same for the account of links only; needs root, and prints "revoked cflink"
#   revoke-own '' KEYS     the same for the account of this login only
#
# On a host with dsau, the keys go to the account of links if possible, because a policy may purge those of other accounts. That takes
# root, for which the script starts itself again with sudo: $4 is its text.
set -eu
own_keys=$HOME/.ssh/authorized_keys

may_forward() {
    [ "$(sshd_setting cflink disableforwarding)" != yes ] && sshd_setting cflink allowtcpforwarding | grep -qxE 'yes|all|local'
}

as_root() {
    [ -x /opt/dsau/sbin/cflink ] || return 1
    if [ "$(id -u)" = 0 ]; then sh -c "$4" sh "$@"; else sudo -n sh -c "$4" sh "$@" 2>/dev/null; fi
}

case $1 in
describe) describe_sshd ;;
allow)
    as_root allow-link "$2" "$3" "$4" && exit
    umask 077
    mkdir -p "${own_keys%/*}"
    edit_keys "$own_keys" "$3" "$2"
    echo "user $(id -un)"
    ;;
allow-link)
    may_forward
    umask 022
    create_link_account
    admit_link_account
    edit_keys "$link_home/.ssh/authorized_keys" "$3" "$2"
    echo 'user cflink'
    ;;
revoke | revoke-own)
    [ "$1" = revoke-own ] || as_root revoke-link '' "$3" "$4" || :
    ! grep -qsF -e "$3" "$own_keys" || edit_keys "$own_keys" "$3"
    ;;
revoke-link)
    edit_keys "$link_home/.ssh/authorized_keys" "$3"
    echo 'revoked cflink'
    ;;
esac
