# shellcheck shell=bash source-path=SCRIPTDIR
. ./crm.bash
install_packages mariadb-server
sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
printf '%s\n' '[mysqld]' 'max-connections = 300' >/etc/mysql/mariadb.conf.d/99-tuning.cnf
systemctl restart mariadb
mariadb -e "CREATE DATABASE crm; CREATE DATABASE archive; CREATE USER crm IDENTIFIED BY 'one'; GRANT ALL ON crm.* TO crm;
    CREATE USER crm@localhost IDENTIFIED BY 'old'; GRANT SELECT ON archive.* TO crm@localhost; CREATE USER ''@localhost;
    ALTER USER root@localhost IDENTIFIED BY 'root'"
printf '%s\n' '[client]' 'password = root' | install -m 600 /dev/stdin /root/.my.cnf
crm 'CREATE TABLE customers AS SELECT 7 AS id; CREATE PROCEDURE seven() SELECT 7'

secret restic.password one
secret mariadb.users.crm.password one
rejects 'mariadb.takeover = false' '50-server.cnf' has_customer
on_master 'grep "the user crm" /var/lib/cftest/output'
# Even with the consent, the role does not pretend that its value is in force.
rejects '' 'max_connections = 300 overrides.*99-tuning.cnf' has_customer
rm /etc/mysql/mariadb.conf.d/99-tuning.cnf
