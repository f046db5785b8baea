# shellcheck shell=sh
# shellcheck disable=SC2154 # daemons.sh and installation.sh set R and new
# Installs dsau without a package. Standard input has the programs dsau and cfservd, $1 and $2 bytes long, compressed with gzip.
require_room $((($1 + $2) * 2 / 1024))
# head may read beyond its count.
gzip -d | { dd bs=131072 iflag=fullblock,count_bytes "count=$1" status=none >"$new/dsau" && cat >"$new/cfservd"; }
if [ "$(wc -c <"$new/dsau")" -ne "$1" ] || [ "$(wc -c <"$new/cfservd")" -ne "$2" ]; then
    echo 'the programs arrived truncated' >&2
    exit 1
fi
chmod 755 "$new/dsau" "$new/cfservd"
exec </dev/null
check_policy "$new/dsau" "$new/cfservd"

set_up() {
    # This directory marks the installation as incomplete.
    mkdir -p "$R/opt/.dsau-install"
    # No package owns it, so it may have come from 'make install'.
    if [ -e "$R/opt/dsau/bin/dsau" ]; then
        mkdir -p "$R/opt/dsau/share"
        : >"$R/opt/dsau/share/installed-by-dsau-setup"
    fi
    "$new/dsau" setup >"$new/said" 2>&1 || { grep -v '^ *hint:' "$new/said" >&2; exit 1; }
    [ -n "$R" ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload
}
replace set_up
rm -rf "$R/opt/.dsau-install"
