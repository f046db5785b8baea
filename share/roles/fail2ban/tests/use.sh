# shellcheck shell=bash
# fail2ban runs, and knows the master.
fail2ban-client ping
fail2ban-site is-master "$(getent ahostsv4 "$CFTEST_MASTER" | awk 'NR == 1 { print $1 }')"
