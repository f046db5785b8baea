# shellcheck shell=sh
# Prints the command that opens the TCP port $1 in the active firewall, if there is one.
PATH=$PATH:/usr/sbin:/sbin
if firewall-cmd --state >/dev/null 2>&1; then
    echo "firewall-cmd --permanent --add-port=$1/tcp && firewall-cmd --add-port=$1/tcp"
elif LC_ALL=C ufw status 2>/dev/null | grep -q '^Status: active'; then
    echo "ufw allow $1/tcp"
else
    nft list chains 2>/dev/null | awk -v port="$1" '
        $1 == "table" { table = $2 " " $3 }
        $1 == "chain" { chain = $2 }
        /type filter hook input/ { printf "%snft insert rule %s %s tcp dport %s accept", joint, table, chain, port; joint = " && " }
        END { if (joint) print "  # and add it to the saved rules" }'
fi
