# shellcheck shell=sh
# Fails if this member could not serve revisions: it would serve the working tree after a failover.
R=${DSAU_ROOT:-}
if ! "$R/opt/dsau/sbin/cfrun" --help | grep -q -e --batch; then
    echo 'the installed dsau does not support staging; upgrade it first' >&2
    exit 1
fi
pid=$(cat "$R/var/opt/dsau/cfengine/cfservd.pid" 2>/dev/null) || exit 0
case $(readlink "/proc/$pid/exe") in
*cfservd*' (deleted)')
    echo 'cfservd was not restarted after the upgrade; run /sbin/init.d/cfservd restart' >&2
    exit 1
    ;;
esac
