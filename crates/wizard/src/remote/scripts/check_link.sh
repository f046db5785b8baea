# shellcheck shell=sh
# Logs in from this member with the record of a link, which is on standard input.
exec /opt/dsau/sbin/cflink --check
