#!/bin/sh
# Enables and disables the start scripts of a host.
case $2 in
enable) : >"$DSAU_ROOT/etc/rc2.d/S01$1" ;;
disable | remove) rm -f "$DSAU_ROOT/etc/rc2.d/S01$1" ;;
esac
