# shellcheck shell=sh
# Standard input has update.conf, cfservd.conf and the start-up file, $2, $3 and $4 bytes long. Replaces each
# atomically, creates WORK/bin, and starts or restarts cfservd. $1 is for first_run.sh, which follows. $5 is the name that the master lists.
set -eu
mode=$1
shift
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
for dir in "$work/inputs" "$work/bin" "$R/etc/rc.config.d"; do [ -d "$dir" ] || mkdir -p "$dir"; done
all=$work/.setup.$$
new=$all
trap 'rm -f "$all" "$new"' EXIT
(umask 077; cat >"$all")
[ "$(wc -c <"$all")" -eq $(($1 + $2 + $3)) ] || { echo 'the files arrived truncated' >&2; exit 1; }
put() { # skip, length, mode, file
    new=${4%/*}/.${4##*/}.$$.new
    (umask 077; tail -c +$(($1 + 1)) "$all" | head -c "$2" >"$new")
    [ "$3" = 600 ] || chmod "$3" "$new"
    if [ -e "$4" ] && cmp -s "$new" "$4"; then
        rm -f "$new"
        chmod "$3" "$4"
    else
        mv -f "$new" "$4"
    fi
}
put 0 "$1" 600 "$work/inputs/update.conf"
put "$1" "$2" 600 "$work/inputs/cfservd.conf"
put $(($1 + $2)) "$3" 644 "$R/etc/rc.config.d/cfservd"
# The agent ignores an alias, so that does not replace this host's own name.
is_own() { grep -qsi "^$(uname -n | cut -d . -f 1)\." "$1"; }
printf '%s\n' "$4" >"$all"
if is_own "$all" || ! is_own "$work/host-name"; then put 0 "$(wc -c <"$all")" 644 "$work/host-name"; fi
for tool in cfagent cfexecd cfservd cfrun cfkey; do
    [ -e "$work/bin/$tool" ] || ln -sfn "$R/opt/dsau/sbin/$tool" "$work/bin/$tool"
done
# Into a file: a daemon that kept our pipe open would keep ssh waiting.
"$R/sbin/init.d/cfservd" restart </dev/null >"$all" 2>&1 || { cat "$all" >&2; exit 1; }
rm -f "$all"
set -- "$mode"
