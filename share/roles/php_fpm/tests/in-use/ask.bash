# shellcheck shell=bash
# has_limit SOCKET SIZE
has_limit() {
    env -i REQUEST_METHOD=GET SCRIPT_FILENAME=/srv/limit.php cgi-fcgi -bind -connect "/run/php/$1.sock" </dev/null | grep -x "$2"
}
