# shellcheck shell=sh
# Everything a client needs before its policy, in one script to save connections and processes. $1: id of the run, $2:
# name of the master, $3: its short name, $4 ...: its addresses. Standard input: its public key.
#
# 1. Looks for the master in /etc/hosts. If another address is there, prints it and changes nothing. A line that this script
#    has written for an earlier address does not count.
# 2. Saves the current state in WORK/wizard.before, once per run: policy, start-up file, trusted keys of the master,
#    whether cfservd runs. Then adds the master with its first address to /etc/hosts, and to WORK/master-address, which
#    counts when /etc/hosts has been written anew.
# 3. Creates a key pair if there is none.
# 4. Trusts the key of the master for root at its addresses.
#
# Prints the public key of the client and then its start-up file.
set -eu
R=${DSAU_ROOT:-}
hosts=$R/etc/hosts
run=$1 name=$2 short=$3
shift 3
work=$R/var/opt/dsau/cfengine
keys=$work/ppkeys
rc=$R/etc/rc.config.d/cfservd
old=$work/wizard.before
new=
trap '[ -z "$new" ] || rm -f "$new"' EXIT
key=$(cat)
case $key in
*'END PUBLIC KEY'*) ;;
*)
    echo 'the key arrived truncated' >&2
    exit 1
    ;;
esac
[ -f "$hosts" ] || (umask 022; mkdir -p "$R/etc"; : >"$hosts")
# If this system has the master's short name, that alias would make it resolve its own name to the master.
entry="$name $short"
if uname -n | grep -qiE "^$short(\\.|\$)"; then entry=$name; fi
found=$(awk -v name="$name" -v own="$entry" -v aliased="$name $short" '
    { whose = ($0 == $1 "\t" own) ? "own" : ($0 == $1 "\t" aliased) ? "aliased" : "theirs"; sub(/#.*/, "")
      for (i = 2; i <= NF; i++) if (tolower($i) == name) print $1, whose }' "$hosts")
present='' other='' outdated=''
while read -r address whose; do
    [ -n "$address" ] || continue
    known=
    for wanted in "$@"; do
        [ "$address" != "$wanted" ] || known=yes
    done
    case $known$whose in
    *aliased) outdated="$outdated$address\t$name $short\n" ;;
    yes*) present=${present:-$address} ;;
    own) outdated="$outdated$address\t$entry\n" ;;
    *) other="$other $address" ;;
    esac
done <<END
$found
END
[ -n "$present" ] || [ -z "$other" ] || { echo "${other# }"; exit 92; }
noted=
[ ! -f "$old/run" ] || read -r noted <"$old/run" || :
if [ "$noted" != "$run" ]; then
    [ ! -e "$old" ] || rm -rf "$old"
    (umask 077; mkdir -p "$old")
    keep() { [ ! -e "$1" ] || cp -p "$1" "$old/$2"; }
    keep "$work/inputs/update.conf" update.conf
    keep "$work/inputs/cfservd.conf" cfservd.conf
    keep "$rc" rc
    keep "$work/master-address" master-address
    for address in "$@"; do keep "$keys/root-$address.pub" "root-$address.pub"; done
    pid='' comm=''
    [ ! -f "$work/cfservd.pid" ] || read -r pid <"$work/cfservd.pid" || :
    [ ! -f "/proc/${pid:-none}/comm" ] || read -r comm <"/proc/$pid/comm" || :
    [ "$comm" != cfservd ] || : >"$old/running"
    if [ -z "$present" ]; then
        printf '%s\t%s\n' "$1" "$entry" >"$old/hosts.added"
        printf '%b' "$outdated" >"$old/hosts.removed"
    fi
    echo "$run" >"$old/run"
fi
if [ -z "$present" ]; then
    [ -z "$outdated" ] || without_lines "$hosts" "$old/hosts.removed"
    [ -z "$(tail -c 1 "$hosts")" ] || echo >>"$hosts"
    printf '%s\t%s\n' "$1" "$entry" >>"$hosts"
fi
printf '%s %s\n' "${present:-$1}" "$name" >"$work/master-address"
if [ ! -f "$keys/localhost.priv" ] || [ ! -f "$keys/localhost.pub" ]; then
    "$R/opt/dsau/sbin/cfkey" </dev/null >&2
fi
for address in "$@"; do
    file=$keys/root-$address.pub
    [ ! -f "$file" ] || [ "$(cat "$file")" != "$key" ] || continue
    new=$keys/.master.$$
    (umask 077; printf '%s\n' "$key" >"$new")
    mv -f "$new" "$file"
    new=
done
[ -e "$rc" ] || rc=
cat "$keys/localhost.pub" ${rc:+"$rc"}
