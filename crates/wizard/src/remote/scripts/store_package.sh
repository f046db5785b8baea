# shellcheck shell=sh
# After prepare.sh of the same run: saves keys and package files beside what that has saved, makes the
# mount point $1 and stores csync.conf and csync, $2 and $3 bytes of standard input. $4 is other for all members but the one
# that the package starts on: a master on a single machine that was there ends, for its files would make cfservd serve them.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
old=$work/wizard.before
master=$R/var/opt/dsau/cfengine_master
dir=$R/etc/cmcluster/csync
if [ ! -e "$old/node" ]; then
    rm -rf "$old/node.new"
    (umask 077; mkdir "$old/node.new")
    cp -a "$work/ppkeys" "$old/node.new/ppkeys"
    [ ! -d "$dir" ] || cp -a "$dir" "$old/node.new/csync"
    [ -e "$R$1" ] || : >"$old/node.new/no-mount-point"
    [ -L "$master" ] || [ ! -d "$master" ] || : >"$old/node.new/master"
    mv "$old/node.new" "$old/node"
fi
if [ "$4" = other ] && [ ! -L "$master" ] && [ -d "$master" ]; then
    [ ! -e "$master.standalone" ] || mv "$master.standalone" "$master.standalone.v_$(date +%Y%m%d%H%M%S)"
    mv "$master" "$master.standalone"
fi
(umask 022; mkdir -p "$R$1" "$dir")
all=$dir/.new.$$
trap 'rm -f "$all" "$all.conf" "$all.script"' EXIT
(umask 077; cat >"$all")
[ "$(wc -c <"$all")" -eq $(($2 + $3)) ] || { echo 'the files arrived truncated' >&2; exit 1; }
head -c "$2" "$all" >"$all.conf"
tail -c "$3" "$all" >"$all.script"
chmod 644 "$all.conf"
chmod 755 "$all.script"
mv -f "$all.conf" "$dir/csync.conf"
mv -f "$all.script" "$dir/csync"
