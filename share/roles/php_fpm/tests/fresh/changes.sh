# shellcheck shell=bash disable=SC2016
get() { curl -fsS -H 'Host: shop.example.test' "localhost$1" "${@:2}"; }
# shows CODE TEXT [OPTION...]
shows() {
    local answer
    answer=$(get /show.php/a/b -G --data-urlencode "code=$1" "${@:3}")
    [ "$answer" = "$2" ] || fail "$1 is '$answer', not '$2'"
}
works() { [ "$(get /any/page)" = 11 ]; }

works
shows 'posix_getpwuid(posix_geteuid())["name"]' daemon
shows 'getenv("TOKEN")' 'it'\''s "a" \ ${HOME}; $x \" end'\\
shows 'ini_get("memory_limit") . date_default_timezone_get() . (error_reporting() == (E_ALL & ~E_NOTICE))' 96MEurope/Oslo1
shows '@file_get_contents("http://localhost/") === false && strpos(error_get_last()["message"], "no suitable wrapper") > 0' 1
shows '$_SERVER["SCRIPT_FILENAME"] . " " . $_SERVER["PATH_INFO"]' '/opt/shop.1/public/show.php /a/b'
shows 'count(preg_grep("/forged|^on$|^https$/", array_diff_key($_SERVER, ["QUERY_STRING" => 0, "REQUEST_URI" => 0])))' 0 \
    -H 'Proxy: forged' -H 'X-Forwarded-Host: forged' -H 'X-Forwarded-For: forged' -H 'X-Real-IP: forged' -H 'X-Forwarded-Proto: https'
not get /.env
not get /uploads/show.php?code=1
not get /.env/missing.php
not runuser -u daemon -- cat /etc/php/*/fpm/pool.d/site.conf

rejects 'php_fpm.pools.shop.settings.memory_limit = 256' 'refused|rejected|validat' works
rejects 'php_fpm.settings.memory_limt = "1G"' 'no setting' works
rejects 'php_fpm.pools.shop.settings."session.gc_maxlifetime" = 86400' 'save_path of its own' works
rejects 'php_fpm.pools.shop.settings."session.save_path" = "/root"' 'cannot write there' works
rejects 'php_fpm.pools.shop.settings."opcache.memory_consumption" = 256' 'the pools share' works
rejects 'php_fpm.settings."date.timezone" = "Europe/Olso"' 'unknown time zone' works
rejects 'php_fpm.pools.shop.user = "nobody-here"' php works
rejects 'nginx.vhosts.shop.php = "shpo"' 'no pool shpo' works
rejects 'php_fpm.checks = ["http://shop.example.test/missing.php"]' 404 works

# Neither the switch of a release nor a reload fails a request, or mixes two releases.
visit() { while [ ! -e /tmp/done ]; do get / || echo -n failed; echo; done; }
visit >/tmp/answers.1 &
visit >/tmp/answers.2 &
ln -s shop.2 /opt/next
mv -T /opt/next /opt/shop
accepts 'php_fpm = { pools.shop.max_children = 4, checks = ["http://shop.example.test/"] }'
for _ in 1 2 3 4 5; do
    systemctl reload 'php*-fpm.service'
    sleep 1
done
touch /tmp/done
wait
not grep -vxE '11|22' /tmp/answers.[12]
[ "$(tail -n 1 /tmp/answers.1)" = 22 ]

install -d -o daemon -m 700 /var/lib/shop-sessions
accepts 'php_fpm.extensions = ["bcmath"]
php_fpm.pools.shop = { max_children = 1, settings = { "session.save_path" = "/var/lib/shop-sessions", "session.gc_maxlifetime" = 60 } }'
cp /opt/shop.1/public/show.php /opt/shop/public
shows 'bcadd("1", "2")' 3
shows 'ini_get("session.gc_probability")' 1

# A pool with a queue is healthy.
shows 'sleep(8)' 0 &
sleep 1
php-fpm-check health "$(value php_fpm.version)"
wait $!

rm /run/php/pool-shop.sock
not php-fpm-check health "$(value php_fpm.version)"
systemctl restart 'php*-fpm.service'
