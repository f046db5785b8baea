# shellcheck shell=sh
# Starts a tool on the master as root. $1: the tool, $2: a mark, $3: -S if sudo may ask for a password, and otherwise -n.
# $4: the release of dsau that the master must have. The arguments of the tool follow, encoded for printf %b.
tool=$1 mark=$2 asking=$3 release=$4
shift 4
for word; do
    word=$(printf %b. "$word")
    set -- "$@" "${word%.}"
    shift
done

program=${DSAU_ROOT-}/opt/dsau/sbin/$tool
[ -x "$program" ] || { echo "$program: not found" >&2; exit 127; }
version=$("$program" --version </dev/null) || exit 1
case ${version##* } in
"$release".*) ;;
*) echo "the master has dsau ${version##* }" >&2; exit 76 ;;
esac
# Newer versions of sudo compare directories too, so cfrun gets the path that 'sudo cfrun' has.
# shellcheck disable=SC3013
if [ "$tool" = cfrun ] && [ /usr/sbin/cfrun -ef "$program" ]; then
    program=/usr/sbin/cfrun
fi

# The mark ends whatever the start-up files of the login have printed.
printf '\n%s\n' "$mark"
[ "$(id -u)" != 0 ] || exec "$program" "$@"
command -v sudo >/dev/null || { echo 'sudo: not found' >&2; exit 1; }
exec sudo "$asking" -p "$mark" -- "$program" "$@"
