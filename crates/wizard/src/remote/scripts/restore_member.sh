# shellcheck shell=sh
# Takes back what was done since store_package.sh in the run $1 with keys, package files, the mount point $2 and the directory of a
# master that was here; the rest is for undo.sh, which comes after it.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
old=$work/wizard.before
master=$R/var/opt/dsau/cfengine_master
dir=$R/etc/cmcluster/csync
[ "$(cat "$old/run" 2>/dev/null)" = "$1" ] && [ -d "$old/node" ] || exit 0
rm -rf "$work/ppkeys.back" "$work/ppkeys.gone"
cp -a "$old/node/ppkeys" "$work/ppkeys.back"
[ ! -e "$work/ppkeys" ] || mv "$work/ppkeys" "$work/ppkeys.gone"
mv "$work/ppkeys.back" "$work/ppkeys"
rm -rf "$work/ppkeys.gone" "$dir"
[ ! -d "$old/node/csync" ] || cp -a "$old/node/csync" "$dir"
[ ! -e "$old/node/no-mount-point" ] || rmdir "$R$2" 2>/dev/null || :
[ ! -L "$master" ] || [ -e "$master" ] || rm -f "$master"
if [ -e "$old/node/master" ] && [ ! -e "$master" ] && [ -d "$master.standalone" ]; then
    mv "$master.standalone" "$master"
fi
