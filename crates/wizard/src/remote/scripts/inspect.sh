# shellcheck shell=sh
# Prints what an installation depends on, as lines of a keyword and a value. Changes nothing.
R=${DSAU_ROOT:-}
[ -n "$R" ] || [ "$(id -u)" = 0 ] || exit 91
program=$R/opt/dsau/bin/dsau
echo "machine $(uname -m)"
is_complete=yes
# Left by an installation that was interrupted.
[ ! -e "$R/opt/.dsau-install" ] || is_complete=
if [ -e /etc/debian_version ]; then
    echo 'format deb'
    if dpkg-query -S "$program" >/dev/null 2>&1; then
        echo 'packaged yes'
        # shellcheck disable=SC2016
        [ "$(dpkg-query -W -f '${db:Status-Status}' dsau)" = installed ] || is_complete=
    fi
elif command -v rpm >/dev/null; then
    echo 'format rpm'
    ! rpm -qf "$program" >/dev/null 2>&1 || echo 'packaged yes'
fi
if [ -n "$is_complete" ] && version=$("$program" --version 2>/dev/null </dev/null); then
    echo "version ${version#dsau }"
fi
