# shellcheck shell=bash
# The server has the databases of the values, and lets nobody in without a password.
databases=$(value mariadb.databases)
for database in $databases; do mariadb -e 'DO 1' "$database"; done
not runuser -u nobody -- mariadb -u root -e 'DO 1'
