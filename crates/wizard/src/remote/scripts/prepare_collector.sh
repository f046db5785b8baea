# shellcheck shell=sh
# Fails if this member could not collect the logs after a failover, or collects them already.
R=${DSAU_ROOT:-}
if "$R/sbin/init.d/clog" configured clogd; then
    echo "it is a log server already; move the package csync there, or run 'clog_wizard --disable' on it" >&2
    exit 1
fi
exec "$R/opt/dsau/libexec/clog_host" server
