# shellcheck shell=sh
# Ends what the example 'schedule' of cf.main has started.
stop_schedule() {
    settings=${DSAU_ROOT:-}/etc/rc.config.d/cfexecd
    grep -q '^CFEXECD_CONFIGURED=1' "$settings" 2>/dev/null || return 0
    "${DSAU_ROOT:-}/sbin/init.d/cfexecd" stop </dev/null >/dev/null
    sed -i 's/^CFEXECD_CONFIGURED=1/CFEXECD_CONFIGURED=0/' "$settings"
}
