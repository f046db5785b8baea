# shellcheck shell=bash
# Each pool has its socket, which only the web server can use.
pools=$(value php_fpm.pools)
for pool in $pools; do
    [ "$(stat -c '%F %U %a' "/run/php/pool-$pool.sock")" = 'socket www-data 600' ]
done
