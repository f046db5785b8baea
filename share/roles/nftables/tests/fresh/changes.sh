# shellcheck shell=bash
. ../ports.bash
for port in 22 8002 8003 8007; do is_open $port; done
for port in 8000 8005 8006; do is_closed $port; done

# Counters are no drift, but rules are. The tables of other programs stay.
second_run
nft add table inet other
nft insert rule inet site input accept
not cfagent --health
on_master 'cfrun --from . --exit-status'
is_closed 8000
systemctl restart nftables
nft list table inet other
nft flush ruleset
on_master 'cfrun --from . --exit-status'
is_closed 8000

rejects 'nftables.open.web.tcp = [80000]' 'out of range' is_open 8002
rejects 'nftables.open.web = { tcp = [8000], from = "nobody" }' 'nftables.open.web.from' is_closed 8000
rejects 'nftables.open.web = { tcp = [8000], form = ["192.0.2.1"] }' 'form' is_closed 8000
rejects 'nftables.ssh_ports = [2222]' 'lock out ssh' is_open 22
rejects 'nftables = { ssh_ports = [], open.ssh = { tcp = [22], from = [] } }' 'lock out ssh' is_open 22

accepts "nftables.open.network = { tcp = [8004], from = ['$CFTEST_SUBNET'] }
    nftables.open.ssh = { tcp = [22], from = ['192.0.2.0/24'] }"
is_open 8004
cfagent --leftovers | grep 'port 22, open to everybody'
accepts ''
is_closed 8004

# A firewall that was loaded without the rule for the master is unhealthy, and the next run repairs it.
accepts 'nftables.ssh_sources.from = ["192.0.2.0/24"]'
not grep /var /etc/nftables.conf
mv /etc/nftables-site /root/
systemctl reload nftables
mv /root/nftables-site /etc/
is_closed 22
not cfagent --health
on_master 'cfrun --from . --exit-status'
is_open 22
