# shellcheck shell=bash disable=SC2016
# The first backend is up only if HAProxy has not expanded the $ of its check.
balances() {
    on_master 'curl -fsSL --cacert /root/site.crt "server/page?a"' | grep -x '3000 https /page?a' &&
        on_master 'curl -fksS -H "Host: API.example.test:8443" https://server:8443/' | grep -x '3001 https /'
}
within 10 balances

headers() { on_master 'curl -fksS -H "X-Forwarded-Host: forged" -H "X-Real-IP: forged" https://server:8443/headers'; }
headers >/tmp/headers
grep -i x-forwarded-proto /tmp/headers
not grep forged /tmp/headers
accepts "haproxy.trusted_proxies = ['$CFTEST_SUBNET']
    haproxy.backends.api.names = ['api.example.test:8443', '*.api.example.test']"
within 10 balances
passes_headers() { headers | grep -i 'x-forwarded-host: forged'; }
within 10 passes_headers
on_master 'curl -fksS -H "Host: eu.api.example.test" https://server:8443/' | grep ^3001
accepts ''
rejects 'haproxy.backends.shop.names = ["API.example.test"]' 'shop gets no request' balances

rejects 'haproxy.backends.shop.balance = "fair"' 'balance only supports' balances
rejects 'haproxy.backends.api.servers = ["api.invalid"]' 'could not resolve' balances
# This passes the validation, but HAProxy cannot listen.
rejects 'haproxy.frontend_extra = "bind :22"' 'has not loaded|reload.*fail' within 10 balances

# A name that stops resolving takes only its own server down, and the agent brings that back.
hosts=$(</etc/hosts)
echo '127.0.0.1 api.invalid' >>/etc/hosts
accepts 'haproxy.backends.api.servers = ["api.invalid"]'
echo "$hosts" >/etc/hosts
systemctl restart haproxy
on_master 'curl -fksS https://server:8443/page'
rejects 'haproxy.backends.api.servers = ["api.invalid"]' 'do not resolve: api.invalid'
echo '127.0.0.1 api.invalid' >>/etc/hosts
accepts 'haproxy.backends.api.servers = ["api.invalid"]'
within 10 balances
