# shellcheck shell=sh
# Prints what the choice of a route depends on, as lines of a keyword and a value, and then the public key if there is one.
# Changes nothing.
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
echo "name $(uname -n)"
# Below DSAU_ROOT there is no sshd, and no port of its own.
if [ -z "$R" ]; then
    echo 'has-port yes'
    [ ! -e "$work/link/master" ] || echo 'linked yes'
    echo "connection $(ssh_connection)"
    describe_sshd
fi
cat "$work/ppkeys/localhost.pub" 2>/dev/null || :
