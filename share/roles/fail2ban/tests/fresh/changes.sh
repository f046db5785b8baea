# shellcheck shell=bash source-path=SCRIPTDIR
. ../visitor.bash
master=$(getent ahostsv4 "$CFTEST_MASTER" | awk 'NR == 1 { print $1 }')
add_visitor
reaches 22

# No value lists the master.
on_master "for _ in 1 2 3; do not $LOGIN server true; done"
within 30 is_banned_after_login
reaches 5308
grep "Ignore $master by command" /var/log/fail2ban.log
on_master 'ssh -n server true'

# A run restores the bans, and lifts that of the master.
nft flush ruleset
reaches 22
not fail2ban-site health
on_master 'cfrun --from . --exit-status'
within 20 not reaches 22
fail2ban-client set sshd banip "$master"
within 10 not on_master 'ssh -n server true'
on_master 'cfrun --from . --exit-status; ssh -n server true'

rejects 'fail2ban.ban_time = 10' 'how long a ban lasts'
rejects 'fail2ban.ignore = ["203.0.113.0/2"]' 'host bits'
rejects 'fail2ban.jails.shhd = {}' shhd within 20 not reaches 22
rejects 'fail2ban.jails.sshd.ports = [2222]' 'sshd listens on port 22' within 20 not reaches 22
rejects 'fail2ban.jails.sshd.extra = "ignorecommand = /bin/false"' 'could ban the master'

# A jail for a log file, with a filter of the site.
touch /var/log/shop.log
printf '%s\n' '[Definition]' 'failregex = wrong password from <ADDR>$' | golden /etc/fail2ban/filter.d/shop.conf
accepts 'fail2ban.jails.shop = { log = "/var/log/shop.log", ports = [5308], max_retry = 1 }'
echo "$(date '+%F %T') wrong password from 192.0.2.2" >>/var/log/shop.log
within 20 not reaches 5308

accepts 'fail2ban.ignore = ["192.0.2.0/24"]'
reaches 22
reaches 5308
