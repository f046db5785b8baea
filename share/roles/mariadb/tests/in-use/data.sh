# shellcheck shell=bash source-path=SCRIPTDIR
. ./crm.bash
has_customer
crm 'SELECT @@max_connections' | grep -x 50
MYSQL_PWD=one mariadb --no-defaults -u crm -e 'DO 1' archive
cfagent --leftovers >/tmp/leftovers
grep 'account crm@%' /tmp/leftovers
grep anonymous /tmp/leftovers

# A backup has the dump, which only root can read.
systemctl start restic-backup
not runuser -u nobody -- cat /var/backups/mariadb/crm.sql
crm 'DROP TABLE customers; DROP PROCEDURE seven'
restic-host dump latest /var/backups/mariadb/crm.sql | mariadb crm
has_customer
crm 'CALL seven()' | grep -x 7
rejects 'restic.paths = ["/etc"]' 'leaves out /var/backups/mariadb'

# Without the server the backup fails, and the last dump stays.
systemctl stop mariadb
not systemctl start restic-backup
grep customers /var/backups/mariadb/crm.sql
systemctl start mariadb
systemctl start restic-backup
