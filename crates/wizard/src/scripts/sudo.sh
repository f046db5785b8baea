# shellcheck shell=sh
# Runs the wrapper $3 as root with the remaining arguments, all still encoded. The line $2 on standard error shows that sudo let it
# start. If $1 is "password", that is the first line of standard input.
mode=$1
text="echo $2 >&2
$(printf %b "$3")"
shift 3
cd / || exit 1
export LC_ALL=C
[ "$(id -u)" != 0 ] || exec /bin/sh -c "$text" dsau "$@"
[ "$mode" = password ] || exec sudo -n -H -- /bin/sh -c "$text" dsau "$@"
# sudo gets only the password, or it would try the data as further passwords. It closes other descriptors, so the data is opened
# again through /proc, which works for a pipe but not for a socket.
# shellcheck disable=SC2016
cat | /bin/sh -c '
    IFS= read -r password
    text=$1
    shift
    exec 3<&0
    printf "%s\n" "$password" | sudo -S -p "" -H -- /bin/sh -c "exec </proc/$$/fd/3; $text" dsau "$@"
    exit' dsau "$text" "$@"
