# shellcheck shell=sh
# Ends management: stops cfservd and cfexecd, moves the policy to inputs.removed, revokes the login of a link, and removes the key
# of the master with the name $1 and the addresses $2 and so on. Prints the start-up file.
set -eu
name=$1
shift
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
rc=$R/etc/rc.config.d/cfservd
said=$work/.stop.$$
trap 'rm -f "$said"' EXIT
"$R/sbin/init.d/cfservd" stop </dev/null >"$said" 2>&1 || { cat "$said" >&2; exit 1; }
scheduled=
! "$R/sbin/init.d/cfexecd" status </dev/null >/dev/null 2>&1 || scheduled=yes
stop_schedule
if [ -e "$work/inputs/update.conf" ]; then
    rm -rf "$work/inputs.removed"
    mv "$work/inputs" "$work/inputs.removed"
    mkdir "$work/inputs"
    [ -z "$scheduled" ] || : >"$work/inputs.removed/.scheduled"
fi
for address in "$@" $(known_addresses "$name"); do
    rm -f "$work/ppkeys/root-$address.pub"
done
rm -f "$work/master-address" "$work/master-source" "$(named_key_file "$name")"
end_link
# The line that the example 'cron' of cf.main keeps, wherever root's crontab is.
for table in "$R/var/spool/cron/crontabs/root" "$R/var/spool/cron/tabs/root" "$R/var/spool/cron/root"; do
    grep -qF '/var/opt/dsau/cfengine/bin/cfexecd -F' "$table" 2>/dev/null || continue
    cp -a "$table" "$table.$$"
    grep -vF '/var/opt/dsau/cfengine/bin/cfexecd -F' "$table" >"$table.$$" || :
    mv -f "$table.$$" "$table"
    [ ! -d "$work/inputs.removed" ] || : >"$work/inputs.removed/.scheduled"
done
[ ! -e "$rc" ] || cat "$rc"
