# shellcheck shell=sh
# shellcheck disable=SC2154 # link_keys.sh sets link_home
# Lets the public key $1 start the relay, in the place of any earlier key. If $1 is empty, no key may.
set -eu
umask 022
[ -n "$1" ] || { revoke_link; exit; }
create_link_account
admit_link_account
edit_keys "$link_home/.ssh/authorized_keys" ' dsau-link' "restrict,command=\"/opt/dsau/sbin/cflink --relay\" $1 dsau-link"
