# shellcheck shell=sh
# Looks for the master's key, which is on standard input: first at the addresses of the name $1, unless $2 is an address, and then at the
# addresses $4 and so on. Prints lines "resolves ADDRESS" and "answers ADDRESS", and then the public key of this host, which is created if
# there is none. If $3 is "yes", this host answers probes of the master until stop_answering.sh runs.
set -eu
name=$1 only=$2 answers=$3
shift 3
keys=/var/opt/dsau/cfengine/ppkeys
if [ ! -f "$keys/localhost.priv" ] || [ ! -f "$keys/localhost.pub" ]; then /opt/dsau/sbin/cfkey </dev/null >&2; fi

resolved=$(getent ahosts "$name" | awk '!seen[$1]++ { print $1 }')
for address in $resolved; do echo "resolves $address"; done
# shellcheck disable=SC2086 # one word for each address
if [ -n "$only" ]; then set -- "$only"; else set -- $resolved "$@"; fi
if address=$(/opt/dsau/sbin/cflink --probe "$@" 2>/dev/null); then echo "answers $address"; fi

# This fails if cfservd has the port, and then that answers.
[ "$answers" != yes ] || /opt/dsau/sbin/cflink --answer </dev/null >/dev/null 2>&1 || :
cat "$keys/localhost.pub"
