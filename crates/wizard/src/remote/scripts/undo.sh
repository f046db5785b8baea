# shellcheck shell=sh
# Restores the state that prepare.sh saved in the run $1, if it did; $2 ... are the same addresses. If there was no policy
# before, the current one moves to inputs.removed.
# shellcheck disable=SC2154 # link_keys.sh sets link_home
set -eu
R=${DSAU_ROOT:-}
hosts=$R/etc/hosts
run=$1
shift
work=$R/var/opt/dsau/cfengine
old=$work/wizard.before
[ "$(cat "$old/run" 2>/dev/null)" = "$run" ] || exit 0
back() { # saved name, place
    if [ -e "$old/$1" ]; then
        mkdir -p "$(dirname "$2")"
        cp -p "$old/$1" "$2.back"
        mv -f "$2.back" "$2"
    else
        rm -f "$2"
    fi
}
if [ ! -e "$old/update.conf" ] && [ -d "$work/inputs" ] && [ ! -e "$old/aside" ]; then
    stop_schedule
    rm -rf "$work/inputs.removed"
    mv "$work/inputs" "$work/inputs.removed"
    : >"$old/aside"
fi
mkdir -p "$work/inputs"
back update.conf "$work/inputs/update.conf"
back cfservd.conf "$work/inputs/cfservd.conf"
back master-address "$work/master-address"
back rc "$R/etc/rc.config.d/cfservd"
# A run of an earlier version has saved neither the name nor the addresses.
if [ -e "$old/name" ]; then
    # shellcheck disable=SC2046 # one word for each address
    set -- $(cat "$old/addresses")
    rm -f "$(named_key_file "$(cat "$old/name")")"
    for file in "$old"/host-key@*.pub; do [ ! -e "$file" ] || back "${file##*/}" "$work/ppkeys/${file##*/}"; done
    back master-source "$work/master-source"
    if [ -e "$old/link-master" ]; then
        back link-master "$link_home/master"
        back link-keys "$link_home/.ssh/authorized_keys"
    else
        end_link
    fi
fi
for address in "$@"; do back "root-$address.pub" "$work/ppkeys/root-$address.pub"; done
if [ -s "$old/hosts.added" ] && grep -qxF -f "$old/hosts.added" "$hosts"; then
    without_lines "$hosts" "$old/hosts.added"
    [ ! -s "$old/hosts.removed" ] || cat "$old/hosts.removed" >>"$hosts"
fi
verb=stop
[ ! -e "$old/running" ] || verb=restart
said=$work/.undo.$$
trap 'rm -f "$said"' EXIT
"$R/sbin/init.d/cfservd" "$verb" </dev/null >"$said" 2>&1 || { cat "$said" >&2; exit 1; }
rm -rf "$old"
