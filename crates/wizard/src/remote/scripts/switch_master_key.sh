# shellcheck shell=sh
# Precedes trust.sh in a change of keys: takes the name of the master from the arguments, and adds the addresses that this host knows.
# shellcheck disable=SC2034 # switch_key.sh uses it
named=$(named_key_file "$1")
addresses=$(known_addresses "$1")
shift
# shellcheck disable=SC2086 # one word for each address
set -- "$@" $addresses
