# shellcheck shell=sh
# On a member whose package has been deleted: if CLOG_DIR is $1, the log directory of that package, sets it to $2.
set -eu
rc=${DSAU_ROOT:-}/etc/rc.config.d/clog
[ ! -e "$rc" ] || sed -i "s|^CLOG_DIR=\"\{0,1\}$1\"\{0,1\}\$|CLOG_DIR=$2|" "$rc"
