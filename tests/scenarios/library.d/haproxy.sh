# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(haproxy curl)

works() { holds master 'curl -fsS server/balancer-health'; }

balances() {
    holds master 'curl -fsSL --cacert /root/site.crt "server/page?a" | grep -x "3000 https /page?a"'
    must master 'curl -fksS -H "Host: API.example.com:8443" https://server:8443/ | grep -x "3001 https /"'
}

changes() {
    in_tree 'openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=server -keyout /root/site.key -out /root/site.crt
        mkdir -p master_files/server/etc/ssl; cat /root/site.crt /root/site.key | age -R recipients -o master_files/server/etc/ssl/site.pem.age'
    values <<'TOML'
[haproxy]
tls_port = 8443
certificates = ["/etc/ssl/site.pem"]
backends.shop = { group = "haproxy", port = 3000, check = "/" }
backends.api = { names = ["api.example.com"], servers = ["127.0.0.1"], port = 3001, extra = "retries 1" }
extra = """
frontend application
    bind :3000-3001
    http-request return status 200 content-type text/plain lf-string "%[dst_port] %[req.hdr(x-forwarded-proto)] %[pathq]"
"""
TOML
    roll_out
    balances
    rejects 'haproxy.backends.shop.balance = "fair"' 'balance only supports' balances
    # This passes the validation, but HAProxy cannot listen.
    rejects 'haproxy.tls_port = 22' 'health|reload' balances
}
