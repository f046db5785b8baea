# shellcheck shell=bash disable=SC2016,SC2034
version=$(apt-cache depends postgresql | sed -n 's/.*Depends: postgresql-//p')
PACKAGES=("postgresql-$version" "postgresql-client-$version" postgresql-common postgresql-client-common ssl-cert)
PASSWORD='it'\''s "a" \ $(secret); --'

configure() { must server 'rm -rf /etc/postgresql /var/lib/postgresql; ! id postgres || userdel postgres'; }

works() { must server 'runuser -u postgres -- psql -XAtc "SELECT user" | grep -x postgres'; }

# The address of the server gets the rules for remote clients.
query() { echo "PGPASSWORD=${PASSWORD@Q} psql -XAtw -h \$(hostname -I | cut -d' ' -f1) -p 5433 -U shop-app -d \"Ann's shop\" -c '$1'"; }
has_row() { must server "$(query 'TABLE orders') | grep -x 7"; }

changes() {
    must master 'curl -m 10 server:5432; [ $? = 7 ]'
    secret postgresql/users/shop-app/password "$PASSWORD"
    values <<'TOML'
[postgresql]
listen = ["*"]
port = 5433
extra = "log_statement = all"
databases."Ann's shop" = { owner = "shop-app", groups = ["all"], from = ["192.0.2.0/24"] }
databases.wiki = { owner = "www-data" }
TOML
    roll_out
    must server "$(query 'CREATE TABLE orders AS SELECT 7')"
    must server "$(PASSWORD=wrong query '') 2>&1 | grep 'authentication failed'"
    must server 'runuser -u www-data -- psql -XAtc "SHOW server_encoding" wiki | grep -x UTF8'
    must server 'grep -r "CREATE TABLE" /var/log/postgresql && ! grep -r secret /var/log/postgresql'
    second_run
    rejects 'postgresql.max_connections = "many"' 'invalid value' has_row
    rejects 'postgresql.hba_extra = "host all all all magic"' 'invalid authentication method' has_row
}
