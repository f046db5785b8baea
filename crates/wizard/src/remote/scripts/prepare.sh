# shellcheck shell=sh
# Everything a client needs before its policy, in one script to save connections and processes. $1: id of the run, $2:
# name of the master, $3: its short name, $4: how this host reaches it, $5: "yes" to know its key by name, $6: the address from which it
# logs in, $7 ...: its addresses. Standard input: its public key.
#
# $4 is "hosts" for a line in /etc/hosts, "resolver" if the name resolves well, and "link" for the route ssh. Only the first changes
# /etc/hosts.
#
# 1. Looks for the master in /etc/hosts. If another address is there, prints it and changes nothing. A line that this script
#    has written for an earlier address does not count.
# 2. Saves the current state in WORK/wizard.before, once per run: policy, start-up file, trusted keys of the master,
#    whether cfservd runs. Then adds the master with its first address to /etc/hosts, and to WORK/master-address, which
#    counts when /etc/hosts has been written anew.
# 3. Creates a key pair if there is none.
# 4. Trusts the key of the master for root at its addresses, and under its name. No other name keeps that key.
# 5. Puts this host on the route ssh, or takes it off.
#
# Prints the public key of the client and then its start-up file.
# shellcheck disable=SC2154 # link_keys.sh sets link_home
set -eu
R=${DSAU_ROOT:-}
hosts=$R/etc/hosts
run=$1 name=$2 short=$3 way=$4 is_named=$5 source=$6
shift 6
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
[ "$way" = hosts ] || present=$1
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
    keep "$work/master-source" master-source
    keep "$link_home/master" link-master
    keep "$link_home/.ssh/authorized_keys" link-keys
    for file in "$keys"/host-key@*.pub; do keep "$file" "${file##*/}"; done
    for address in "$@"; do keep "$keys/root-$address.pub" "root-$address.pub"; done
    echo "$*" >"$old/addresses"
    echo "$name" >"$old/name"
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
put() { # file, text
    new=${1%/*}/.master.$$
    (umask 077; printf '%s\n' "$2" >"$new")
    mv -f "$new" "$1"
    new=
}
# The master may have had another name, and this host may have had the link of another master.
rm -f "$(named_key_file "$name")"
[ ! -e "$link_home/master" ] || rm -f "$(named_key_file "$(cut -d ' ' -f 1 "$link_home/master")")"
for file in "$keys"/host-key@*.pub; do
    [ ! -e "$file" ] || [ "$(tail -n +2 "$file")" != "$key" ] || rm "$file"
done
rm -f "$work/master-source"
if [ "$way" = link ]; then
    # Without addresses, the key stays valid when a member of the master's cluster is removed.
    put "$(named_key_file "$name")" "$(printf 'addresses:\n%s' "$key")"
    put "$link_home/master" "$name $*"
    rm "$work/master-address"
else
    [ "$is_named" != yes ] || put "$(named_key_file "$name")" "$(printf 'addresses: %s\n%s' "$*" "$key")"
    [ -z "$source" ] || put "$work/master-source" "$source"
    end_link
fi
[ -e "$rc" ] || rc=
cat "$keys/localhost.pub" ${rc:+"$rc"}
