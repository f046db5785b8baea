# shellcheck shell=sh disable=SC2154
# Follows trust.sh. Ends the trust in the same key at all other addresses, which are those of members that were removed.
for file in "$keys"/root-*.pub; do
    address=${file##*/root-}
    address=${address%.pub}
    case " $* " in *" $address "*) continue ;; esac
    # Other files are for loopback addresses, or have the name of a host.
    case $address in 127.* | ::1) continue ;; *:*) ;; *[!0-9.]*) continue ;; esac
    ! cmp -s "$new" "$file" || rm "$file"
done
