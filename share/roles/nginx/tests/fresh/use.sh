# shellcheck shell=bash disable=SC2016 source-path=SCRIPTDIR
serves() {
    on_master 'curl -fsS server' | grep -x blog &&
        on_master 'curl -fsSL --cacert /root/site.crt server.example.test/extra' | grep -x 'or; listen 2'
}
serves

# A visitor can choose neither the scheme nor the last address that the application is told.
visitor=$(getent ahostsv4 "$CFTEST_MASTER" | awk 'NR == 1 { print $1 }')
on_master 'curl -4fsS --cacert /root/site.crt -H "X-Forwarded-Proto: http" -H "X-Forwarded-For: 192.0.2.1" -H "Forwarded: for=192.0.2.1" \
    https://server.example.test:8443/' | grep -xF "https 192.0.2.1, $visitor server.example.test:8443 ."
on_master 'curl -sSI -H "X-Forwarded-Proto: https" server.example.test/a?b' | grep -i '^location: https://server.example.test:8443/a?b'

cfagent --drain
on_master 'curl -sSi server/in-service' | grep '^HTTP/1.1 404'
serves
cfagent --undrain
on_master 'curl -fsS server/in-service' | grep -x blog

rejects 'nginx.vhosts.app.max_body = "1m; autoindex on"' 'the size of the largest request' serves
rejects 'nginx.vhosts.blog.extra = "colour red;"' 'unknown directive' serves
rejects 'nginx.vhosts.blog.aliases = ["App.example.test"]' 'have the name app.example.test' serves
rejects 'nginx.vhosts.app.name = "app.example.test:80"' 'vhosts.app.name or aliases' serves
rejects 'nginx.vhosts.app.extra = "proxy_set_header X-Team shop;"' 'ignores proxy_set_header X-Team' serves

accepts '[nginx.vhosts.api]
    extra = "listen 8090 proxy_protocol;"
    name = "api.example.test  api2.example.test"
    proxy = "http://127.0.0.1:3001"
    headers = { host = "inner", Authorization = "", X-Url-Scheme = "$scheme" }'
on_master 'curl -fsS -u a:b -H "Host: api2.example.test" -H "X-Forwarded-Host: forged" -H "Client-IP: forged" server' |
    grep -x 'inner,,,,http'
accepts ''

# A server on the address of the host takes all names there.
echo "server { listen $(hostname -I | cut -d' ' -f1):80; }" >/etc/nginx/sites-enabled/old
systemctl reload nginx
reports_rival() { ! nginx-check 80 2>/tmp/health && grep 'sites-enabled/old listens on' /tmp/health; }
within 10 reports_rival
echo 'server { listen 80; server_name blog.example.test; }' >/etc/nginx/sites-enabled/old
systemctl reload nginx
accepts ''
cfagent --leftovers | grep 'blog.example.test in /etc/nginx/sites-enabled/old'
rm /etc/nginx/sites-enabled/old

# This passes the validation, and the reload reports success.
rejects 'nginx.vhosts.blog.extra = "listen 22;"' 'listens on the ports' within 10 serves

# A new certificate at the same path is served.
. ./certificate.bash
accepts ''
within 10 serves

# A port that is open although no file names it any more.
echo 'server { listen 8099; }' >/etc/nginx/conf.d/trial.conf
systemctl reload nginx
within 10 curl -s -o /dev/null localhost:8099
rm /etc/nginx/conf.d/trial.conf
not cfagent --health
systemctl reload nginx
within 10 cfagent --health
