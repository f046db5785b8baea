# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(redis-server redis-tools)
PASSWORD='it'\''s "a" \ $(secret) #'
CLIENT="REDISCLI_AUTH=${PASSWORD@Q} redis-cli"

configure() { secret redis/password "$PASSWORD"; }

works() {
    must server "$CLIENT ping | grep -x PONG && redis-cli ping | grep NOAUTH"
    must server '! runuser -u nobody cat /etc/redis/redis.conf'
    must master 'curl -m 10 server:6379; [ $? = 7 ]'
}

changes() {
    must server "$CLIENT set order 7"
    accepts 'redis.max_memory = "64mb"'
    rejects 'redis.max_memory = "lots"' redis-server
    rejects "redis.extra = 'requirepass \"\"'" health
    must server "$CLIENT config get maxmemory | grep -x 67108864 && $CLIENT get order | grep -x 7"
}
