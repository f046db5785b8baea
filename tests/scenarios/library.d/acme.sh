# shellcheck shell=bash disable=SC2016,SC2034
# Pebble on the master is the CA, and really fetches the challenges. Here the role answers them alone, and 'openssl s_server' presents the
# certificate; acme-nginx.sh and acme-haproxy.sh replace that server.
PACKAGES=(lego jq)
TOOLS=(pebble)
DOMAIN=server.lab.example.com

start_pebble() {
    unpack master pebble
    must master 'bash -e' <<'PEBBLE'
cd /root
echo "$(getent hosts server | cut -d' ' -f1) www.lab.example.com" >>/etc/hosts
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=master -addext subjectAltName=DNS:master -keyout pebble.key -out pebble.crt
echo '{ "pebble": { "listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "pebble.crt", "privateKey": "pebble.key" } }' >pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 setsid pebble -config pebble.json </dev/null >pebble.log 2>&1 &
PEBBLE
    soon 120 master 'curl -fsS --cacert /root/pebble.crt -o /root/ca.crt https://master:15000/roots/0'
    on master 'cat /root/pebble.crt' | golden master server/etc/pebble.crt
}

# Prints the values for the server that presents the certificate.
configure_server() {
    golden master server/etc/systemd/system/tls.service <<'UNIT'
[Service]
WorkingDirectory=/etc/ssl/acme/shop
ExecStart=/usr/bin/openssl s_server -accept 443 -www -cert fullchain.pem -cert_chain fullchain.pem -key key.pem
UNIT
    in_tree 'echo "services: server:: tls" >>inputs/cf.main'
    echo 'acme.reload = ["tls"]'
}

configure() {
    start_pebble
    values <<TOML
acme.server = "https://master:14000/dir"
acme.ca_file = "/etc/pebble.crt"
acme.email = "ops@lab.example.com"
acme.certificates.shop.domains = ["$DOMAIN"]
$(configure_server)
TOML
}

fetch() { echo "curl -sS -m 10 --cacert /root/ca.crt -o /dev/null -w '%{certs}' https://$1/"; }
serial() { on master "$(fetch $DOMAIN)" | sed -n '0,/^Serial Number:/s///p' | grep .; }

works() {
    holds master "$(fetch $DOMAIN)"
    must server '! runuser -u nobody -- grep -Rqs PRIVATE /etc/ssl/acme /var/lib/acme-certificates'
}

presents_other_than() {
    local new
    new=$(serial) && [ "$new" != "$1" ]
}

changes() {
    local old
    must master '! grep "set INVALID" /root/pebble.log'
    old=$(serial)
    must server 'systemctl start acme-certificates'
    rejects "acme.certificates.shop.domains = ['$DOMAIN', 'master.lab.example.com']" 'cannot get the certificate'
    rejects 'acme.certificates.shop.domains = ["*.lab.example.com"]' 'without wildcards'
    [ "$(serial)" = "$old" ] || fail 'the certificate was replaced before it was due'

    # At 100 percent each certificate is due for the timer, but not yet for the agent.
    accepts 'acme = { renew_percent = 100, schedule = "*:*:0/20", random_delay = "0" }'
    within 120 presents_other_than "$old" || fail 'the server does not present a renewed certificate'

    accepts "acme.key_group = 'www-data'
        acme.certificates.shop.domains = ['$DOMAIN', 'www.lab.example.com']
        acme.certificates.mail.domains = ['$DOMAIN']"
    holds master "$(fetch www.lab.example.com)"
    must server 'runuser -u www-data -- openssl x509 -in /etc/ssl/acme/mail/combined.pem -noout -issuer | grep Pebble'
}
