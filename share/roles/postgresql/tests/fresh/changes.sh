# shellcheck shell=bash disable=SC2016
cd / || exit
password='it'\''s "a" \ $(secret); --'
address=$(hostname -I | cut -d' ' -f1)
admin() { runuser -u postgres -- psql -XAtp 5433 -c "$1"; }
# as USER SQL: the address of the host gets the rules for remote clients.
as() { PGPASSWORD=$password psql -XAtw -h "$address" -p 5433 -U "$1" -d "Ann's shop" -c "$2"; }
has_row() { as "$1" 'TABLE orders' | grep -x 7; }
has_session() { admin 'SELECT usename FROM pg_stat_activity' | grep -x "$1"; }
# values OWNER: the owner is that of the shop.
values() {
    cat <<TOML
[postgresql]
listen = ["0.0.0.0"]
port = 5433
extra = "log_statement = all"
databases."Ann's shop" = { owner = "$1", groups = ["all"], from = ["192.0.2.0/24"] }
TOML
}

not on_master 'echo >/dev/tcp/server/5432'
secret postgresql.users.shop-app.password "$password"
accepts "$(values shop-app)
databases.blog.owner = 'shop-app'
databases.wiki.owner = 'www-data'"
on_master 'echo >/dev/tcp/server/5433'
as shop-app 'CREATE TABLE orders AS SELECT 7'
password=wrong not as shop-app ''
runuser -u www-data -- psql -XAtp 5433 -c 'SHOW server_encoding' wiki | grep -x UTF8
grep -r 'CREATE TABLE' /var/log/postgresql
not grep -r secret /var/log/postgresql
second_run

# The new owner gets the tables, but no other database. The former users are locked out and listed.
as shop-app 'SELECT pg_sleep(600)' &>/dev/null &
within 10 has_session shop-app
secret postgresql.users.shop-app.password
secret postgresql.users.team.password "$password"
accepts "$(values team)"
has_row team
not has_session shop-app
address=localhost not as shop-app ''
not runuser -u www-data -- psql -XAtp 5433 -c '' wiki
admin "SELECT datdba::regrole FROM pg_database WHERE datname = 'blog'" | grep shop-app
on_master 'cfshow --fleet' >/tmp/fleet
grep 'PostgreSQL user shop-app' /tmp/fleet
grep 'PostgreSQL database wiki' /tmp/fleet

accepts "$(values team)
databases.wiki.owner = 'www-data'"
runuser -u www-data -- psql -XAtp 5433 -c '' wiki

rejects "$(values team)
hba_extra = 'host all all all magic'" 'invalid authentication method' has_row team
rejects "$(values team | sed 's/0.0.0.0/192.0.2.1/')" 'does not listen on 192.0.2.1' has_row team

# A copy of the data goes stale, so the server is not moved to it.
data=$(admin 'SHOW data_directory')
cp -a "$data" /var/lib/postgresql/copy
rm /var/lib/postgresql/copy/postmaster.pid
rejects "$(values team | sed "s|log_statement = all|data_directory = '/var/lib/postgresql/copy'|")" 'the data is in' has_row team

admin 'ALTER SYSTEM SET default_transaction_read_only = on'
systemctl reload postgresql
within 10 not cfagent --health
admin 'ALTER SYSTEM RESET default_transaction_read_only'

# The server still runs with a setting that no file has.
admin 'ALTER SYSTEM SET max_connections = 33'
systemctl restart postgresql
admin 'ALTER SYSTEM RESET max_connections'
not cfagent --health
not runuser -u postgres postgresql-admin 5433 health 2>/tmp/health
grep 'max_connections = 33' /tmp/health
