# shellcheck shell=sh
# Installs or upgrades dsau without a package. Standard input has the programs dsau and cfservd, $1 and $2 bytes long.
set -eu
umask 022
R=${DSAU_ROOT:-}
# Not below /tmp, which may be mounted noexec.
new=$R/opt/.dsau-install
if [ ! -e "$new" ]; then
    trap 'rm -rf "$new"' EXIT
    mkdir -p "$new"
fi
# head may read beyond its count.
dd bs=131072 iflag=fullblock,count_bytes "count=$1" status=none >"$new/dsau"
cat >"$new/cfservd"
if [ "$(wc -c <"$new/dsau")" -ne "$1" ] || [ "$(wc -c <"$new/cfservd")" -ne "$2" ]; then
    echo 'the programs arrived truncated' >&2
    exit 1
fi
chmod 755 "$new/dsau" "$new/cfservd"
exec </dev/null
# The loader names what is missing, such as a version of the C library.
"$new/dsau" --version >/dev/null
"$new/cfservd" --version >/dev/null
# From here on, the directory marks the installation as incomplete.
trap 'rm -f "$new"/*' EXIT
# No package owns it, so it may have come from 'make install'.
if [ -e "$R/opt/dsau/bin/dsau" ]; then
    mkdir -p "$R/opt/dsau/share"
    : >"$R/opt/dsau/share/installed-by-dsau-setup"
fi
"$new/dsau" setup >"$new/said" 2>&1 || { grep -v '^ *hint:' "$new/said" >&2; exit 1; }
if [ -z "$R" ]; then
    # Without its own user, cfservd takes nobody.
    systemd-sysusers dsau.conf >/dev/null 2>&1 || :
    [ ! -d /run/systemd/system ] || systemctl daemon-reload
fi
for name in cfservd cfexecd clog; do
    "$R/sbin/init.d/$name" status >/dev/null 2>&1 || continue
    "$R/sbin/init.d/$name" restart >"$new/said" 2>&1 || { cat "$new/said" >&2; exit 1; }
done
rm -rf "$new"
