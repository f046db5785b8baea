# shellcheck shell=bash
crm() { MYSQL_PWD=one mariadb --no-defaults -NB -h "$(hostname -I | cut -d' ' -f1)" -u crm -e "$1" crm; }
has_customer() { crm 'SELECT * FROM customers' | grep -x 7; }
