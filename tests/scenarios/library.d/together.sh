# shellcheck shell=bash disable=SC2016,SC2034
# The roles of the example site share one host. The package of nginx takes port 80 first, which HAProxy is to have.
ROLES=(admins sshd nftables nginx haproxy postgresql redis postfix node_exporter)
version=$(apt-cache depends postgresql | sed -n 's/.*Depends: postgresql-//p')
PACKAGES=(nftables nginx nginx-common haproxy "postgresql-$version" postgresql-common ssl-cert redis-server postfix libsasl2-modules
    prometheus-node-exporter)

configure() {
    must server 'rm -rf /etc/postgresql /var/lib/postgresql; ! id postgres || userdel postgres'
    secret redis/password hunter2
    values <<'TOML'
sshd.ports = [22, 2222]
nftables.open.http.tcp = [80]
haproxy.backends.web = { group = "nginx", port = 8080 }
nginx = { port = 8080, vhosts.shop = { name = "server", extra = "return 200 shop;" } }
TOML
}

works() {
    holds master 'curl -fsS server | grep -x shop'
    must master 'ssh -p 2222 -o HostKeyAlias=server server true'
    must server 'pg_isready && redis-cli ping | grep NOAUTH && curl -sS -X NOOP smtp://localhost && curl -fsS localhost:9100'
}

changes() { rejects 'nginx.port = 80' nginx; }
