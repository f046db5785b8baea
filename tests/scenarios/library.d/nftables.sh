# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(nftables)

# Nothing listens on these ports, so an open one refuses the connection and a closed one is silent.
is_open() { must master "curl -m 10 server:$1; [ \$? = 7 ]"; }
is_closed() { must master "curl -m 1 server:$1; [ \$? = 28 ]"; }

works() {
    must master 'ssh server true'
    is_closed 8000
}

changes() {
    must server 'nft add table inet other'
    rejects 'nftables.open.web.tcp = [80000]' 'out of range'
    rejects 'nftables.ssh_ports = [2222]' 'lock out ssh'
    accepts '[nftables]
        log = true
        trusted_interfaces = ["wg0"]
        extra = "tcp dport 8007 accept"
        open.public = { tcp = ["8001-8002"], udp = [53] }
        open.site = { tcp = [8003], groups = ["all"] }
        open.lab-network = { tcp = [8004], from = ["10.78.0.0/16"] }
        open.nobody = { tcp = [8005], from = [] }
        open.others = { tcp = [8004, 8006], groups = ["nftables"], from6 = ["2001:db8::/32"] }'
    local port
    for port in 8002 8003 8004 8007; do is_open $port; done
    for port in 8005 8006; do is_closed $port; done
    must server 'systemctl restart nftables && nft list table inet other'
}
