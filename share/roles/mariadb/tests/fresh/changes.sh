# shellcheck shell=bash disable=SC2016
password='it'\''s "a" \ $(secret); -- ä'
address=$(hostname -I | cut -d' ' -f1)
# as USER SQL [DATABASE]: the address of the host gets the rules for remote clients.
as() { MYSQL_PWD=$password mariadb -NB -h "$address" -P 3307 -u "$1" -e "$2" "${3-my_shop}"; }
has_row() { as "$1" 'SELECT * FROM orders' | grep -x 7; }
has_session() { mariadb -NBe 'SELECT user FROM information_schema.processlist' | grep -x "$1"; }
# values FIELDS: those of the shop.
values() { printf '%s\n' '[mariadb]' 'listen = ["*"]' 'port = 3307' "databases.my_shop = { $1 }"; }

not on_master 'echo >/dev/tcp/server/3306'
secret mariadb.users.shop.password "$password"
secret mariadb.users.report.password "$password"
accepts "$(values "owner = 'shop', readers = ['report'], groups = ['all']")
databases.wiki.owner = 'www-data'"
on_master 'echo >/dev/tcp/server/3307'
as shop 'CREATE TABLE orders AS SELECT 7 AS id'
has_row report
not as report 'DELETE FROM orders'
password=wrong not as shop 'DO 1'
address=127.0.0.1 has_row shop
runuser -u www-data -- mariadb -NBe 'SELECT @@character_set_database' wiki | grep -x utf8mb4
not runuser -u www-data -- mariadb -e 'DO 1' my_shop
# An underscore is not a wildcard.
mariadb -e 'CREATE DATABASE myXshop'
not as shop 'DO 1' myXshop
second_run

# A view keeps the account of this address alive, and an invalid one does not stop the dump.
as shop 'CREATE VIEW valid AS SELECT * FROM orders; CREATE TABLE gone (id INT); CREATE VIEW stale AS SELECT * FROM gone; DROP TABLE gone'
mariadb-site dump
grep '^-- invalid view: stale' /var/backups/mariadb/my_shop.sql
mariadb -e 'CREATE DATABASE restored'
mariadb restored </var/backups/mariadb/my_shop.sql
mariadb -NBe 'SHOW TABLES' restored | xargs | grep -x 'orders valid'
accepts "$(values "owner = 'shop', readers = ['report'], from = ['$CFTEST_SUBNET']")
databases.wiki.owner = 'www-data'"
as shop 'SELECT * FROM valid' | grep -x 7
second_run
as shop 'DROP VIEW valid, stale'
mariadb -e 'DROP DATABASE restored'

# A new password and owner need no restart. The former users are locked out and listed.
as shop 'SELECT SLEEP(600)' &>/dev/null &
within 10 has_session shop
pid=$(systemctl show -P MainPID mariadb)
former=$password password=another
secret mariadb.users.shop.password
secret mariadb.users.report.password $password
accepted=$(values "owner = 'report', from = ['$CFTEST_SUBNET']")
accepts "$accepted"
[ "$(systemctl show -P MainPID mariadb)" = "$pid" ]
as report 'UPDATE orders SET id = 7'
password=$former not as report 'DO 1'
password=$former address=127.0.0.1 not as shop 'DO 1'
not has_session shop
not runuser -u www-data -- mariadb -e 'DO 1' wiki
cfagent --leftovers >/tmp/leftovers
grep 'MariaDB account shop@localhost' /tmp/leftovers
grep 'MariaDB database wiki' /tmp/leftovers
second_run

on_master 'cfrun --rollback --exit-status'
password=$former has_row shop
password=$former not as report 'DELETE FROM orders'
accepts "$accepted"

rejects "$accepted
buffer_pool_size = 256" 'the size of the cache' has_row report
rejects "$accepted
extra = 'colour = red'" 'unknown variable' has_row report
rejects "$accepted
extra = 'datadir = /srv'" 'the data is in' has_row report
rejects "$accepted
databases.wiki = { owner = 'www-data', groups = ['all'] }" 'www-data needs a password' has_row report
rejects "${accepted/\*/192.0.2.1}" 'does not have the address' within 30 has_row report

mariadb -e 'SET GLOBAL read_only = 1'
not cfagent --health
mariadb -e 'SET GLOBAL read_only = 0, GLOBAL max_connections = 20'
not mariadb-site health 2>/tmp/health
grep 'max_connections = 20' /tmp/health
