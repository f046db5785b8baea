# shellcheck shell=sh
# Runs as root on the quorum server, and prints what a cluster needs for TLS. The caller sets these variables:
#
#   cluster     the name of the cluster
#   authority   the certificate of the server's authority that the cluster has, in base64; empty if it has none
#
# Output: 'taken' if nodes of a cluster with this name are connected. Then 'current' if the cluster needs nothing new, or else the
# lines 'authority BASE64' and 'bundle BASE64'.
set -eu
umask 077
PATH=$PATH:/usr/sbin:/usr/bin
database=/etc/corosync/qnetd/nssdb

status=$(corosync-qnetd-tool -s)
[ -z "$(corosync-qnetd-tool -l -c "${cluster:?}")" ] || echo taken
case $status in *Unsupported*) echo 'corosync-qnetd runs without TLS' >&2 && exit 1 ;; esac
[ -r $database/qnetd-cacert.crt ] || { echo "corosync-qnetd has no certificates; run 'corosync-qnetd-certutil -i' there" >&2 && exit 1; }
now=$(base64 -w 0 $database/qnetd-cacert.crt)
[ "$now" != "${authority-}" ] || { echo current && exit; }

work=$(mktemp -d)
signed=$database/cluster-dsau-$$.crt
trap 'rm -rf "$work" "$signed"' EXIT
head -c 64 /dev/urandom >"$work/noise"
{
    certutil -N -d "$work" --empty-password
    certutil -R -d "$work" -s "CN=\"$cluster\"" -z "$work/noise" -o "$work/request"
    corosync-qnetd-certutil -s -c "$work/request" -n "dsau-$$"
    certutil -A -d "$work" -t u,u,u -n 'Cluster Cert' -i "$signed"
    pk12util -d "$work" -n 'Cluster Cert' -W '' -o "$work/bundle"
} </dev/null >&2
echo "authority $now"
echo "bundle $(base64 -w 0 "$work/bundle")"
