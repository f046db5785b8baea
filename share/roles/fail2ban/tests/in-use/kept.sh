# shellcheck shell=bash source-path=SCRIPTDIR
. ../visitor.bash
add_visitor
within 20 not reaches 22

# The jail that was made by hand runs, and spares the master too.
master=$(getent ahostsv4 "$CFTEST_MASTER" | awk 'NR == 1 { print $1 }')
for address in "$master" 198.51.100.7 192.0.2.9; do echo "$(date '+%F %T') wrong password from $address"; done >>/var/log/shop.log
has_only_stranger() { [ "$(fail2ban-client get shop banip)" = 192.0.2.9 ]; }
within 20 has_only_stranger
