# shellcheck shell=sh
# Prints the length of the file $1 and the file. Prints nothing if there is none.
file=${DSAU_ROOT:-}$1
[ -e "$file" ] || exit 0
wc -c <"$file" && cat "$file"
