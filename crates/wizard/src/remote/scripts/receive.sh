# shellcheck shell=sh
# Standard input is a bundle of $1 bytes with ppkeys, inputs and csync, the directory of the package of that name. Replaces each
# file atomically. An own key that differs is kept as localhost.*.old. Prints the start-up file.
set -eu
umask 077
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
rc=$R/etc/rc.config.d/cfservd
new=$work/.member.$$
trap 'rm -rf "$new"' EXIT
mkdir -p "$new"
unpack "$1" "$new"
put() { # directory, place
    (umask 022; mkdir -p "$2")
    (cd "$new/$1" && find . -type d) | while IFS= read -r dir; do (umask 022; mkdir -p "$2/$dir"); done
    (cd "$new/$1" && find . -type f) | while IFS= read -r file; do
        cmp -s "$new/$1/$file" "$2/$file" && continue
        case $file in
        ./localhost.*) [ ! -e "$2/$file" ] || cp -p "$2/$file" "$2/$file.old" ;;
        esac
        cp -p "$new/$1/$file" "$2/$file.$$.new"
        mv -f "$2/$file.$$.new" "$2/$file"
    done
}
put ppkeys "$work/ppkeys"
put inputs "$work/inputs"
put csync "$R/etc/cmcluster/csync"
[ ! -e "$rc" ] || cat "$rc"
