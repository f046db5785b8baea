# shellcheck shell=sh
# Decodes the arguments, which were encoded to pass through the login shell. The dot preserves trailing newlines.
for encoded do
    shift
    decoded=$(printf %b. "$encoded")
    set -- "$@" "${decoded%.}"
done
