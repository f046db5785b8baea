# shellcheck shell=sh
# shellcheck disable=SC2154 # daemons.sh sets R and work
# Prints what an installation depends on, as lines of a keyword and a value. Changes nothing.
[ -n "$R" ] || [ "$(id -u)" = 0 ] || exit 91
program=$R/opt/dsau/bin/dsau
echo "machine $(uname -m)"
[ ! -e "$R/opt/.dsau-install" ] || echo 'incomplete yes'
if [ -e /etc/debian_version ]; then
    echo 'format deb'
    echo "architecture $(dpkg --print-architecture)"
    if dpkg-query -S "$program" >/dev/null 2>&1; then
        echo 'packaged yes'
        # shellcheck disable=SC2016
        [ "$(dpkg-query -W -f '${db:Status-Status}' dsau)" = installed ] || echo 'incomplete yes'
    fi
elif command -v rpm >/dev/null; then
    echo 'format rpm'
    echo "architecture $(rpm --eval '%{_arch}')"
    ! rpm -qf "$program" >/dev/null 2>&1 || echo 'packaged yes'
fi
if version=$("$program" --version 2>/dev/null </dev/null); then
    echo "version ${version#dsau }"
fi
replaced_daemons | sed 's/^/replaced /'
[ ! -e "$work/inputs/update.conf" ] || echo 'client yes'
if [ -e "$R/etc/cmcluster/cmclconfig" ] && grep -qsx pacemakerd /proc/[0-9]*/comm; then echo 'running-node yes'; fi
