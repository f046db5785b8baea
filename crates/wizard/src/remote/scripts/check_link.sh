# shellcheck shell=sh
# Logs in from this member with the record of a link, which is on standard input.
[ -x /opt/dsau/sbin/cflink ] || { echo 'its dsau does not have the route ssh; upgrade it' >&2; exit 1; }
exec /opt/dsau/sbin/cflink --check
