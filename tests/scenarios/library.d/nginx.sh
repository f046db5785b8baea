# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(nginx nginx-common curl)

works() { holds master 'curl -sSi -H "Host: nginx-health" server | grep "^HTTP/1.1 404"'; }

serves_vhosts() {
    holds master 'curl -fsS server | grep -x blog'
    holds master 'curl -fsSL --cacert /root/site.crt server.lab.example.com/index.html | grep -x blog'
    must master 'curl -fsSL --cacert /root/site.crt server.lab.example.com/extra | grep -x https'
}

drains() {
    must server 'cfagent --drain'
    must master 'curl -sSi server/in-service | grep "^HTTP/1.1 404" && curl -fsS server | grep -x blog'
    must server 'cfagent --undrain'
    must master 'curl -fsS server/in-service | grep -x blog'
}

changes() {
    must server 'mkdir -p "/srv/my blog"; echo blog >"/srv/my blog/index.html"'
    in_tree 'openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=server.lab.example.com -keyout /root/site.key -out /root/site.crt
        mkdir -p master_files/server/etc/ssl; cat /root/site.crt /root/site.key | age -R recipients -o master_files/server/etc/ssl/site.pem.age'
    values <<'TOML'
[nginx]
tls_port = 8443
drain.nginx = "http://127.0.0.1/"
drain_seconds = 0
watch = ["/etc/ssl/site.pem"]
vhosts.blog = { name = "blog.example.com", root = "/srv/my blog", default = true, check = "/index.html", extra = "listen 127.0.0.1:3000;" }

[nginx.vhosts.app]
name = "app.example.com"
aliases = ["server.lab.example.com"]
certificate = "/etc/ssl/site.pem"
proxy = "http://127.0.0.1:3000"
extra = "location /extra { return 200 $scheme; }"
TOML
    roll_out
    serves_vhosts
    drains
    rejects 'nginx.vhosts.app.max_body = "huge"' client_max_body_size serves_vhosts
    # This passes the validation, and the reload reports success.
    rejects 'nginx.tls_port = 22' health serves_vhosts
}
