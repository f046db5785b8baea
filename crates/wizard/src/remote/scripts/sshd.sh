# shellcheck shell=sh
# Prepended to the scripts that ask what the sshd of this system does.
PATH=$PATH:/usr/sbin:/sbin

# Prints SSH_CONNECTION of this login. sudo removes the variable, so it is also looked for in the parent processes.
ssh_connection() (
    connection=${SSH_CONNECTION-} pid=$$
    while [ -z "$connection" ] && [ "${pid:-0}" -gt 1 ]; do
        connection=$(tr '\0' '\n' <"/proc/$pid/environ" | sed -n 's/^SSH_CONNECTION=//p')
        pid=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status")
    done
    echo "$connection"
) 2>/dev/null

# sshd_setting USER KEYWORD: prints the values that sshd has for a login of that user from the master. Without root, it prints nothing.
sshd_setting() (
    source=$(ssh_connection)
    source=${source%% *}
    sshd -T -C "user=$1,host=${source:-localhost},addr=${source:-127.0.0.1}" </dev/null | sed -En "s/^($2) //Ip"
) 2>/dev/null

# Prints a line "host-key TYPE KEY" for each key of sshd, and "key-type TYPE" with the type of user keys that it likes best.
describe_sshd() {
    { sshd_setting root hostkey; ls /etc/ssh/ssh_host_*_key.pub 2>/dev/null || :; } | sed 's/\.pub$//' | sort -u | while read -r file; do
        { ssh-keygen -y -P '' -f "$file" </dev/null || cat "$file.pub"; } 2>/dev/null | awk '{ print "host-key", $1, $2 }'
    done
    accepted=,$(sshd_setting root 'pubkeyacceptedalgorithms|pubkeyacceptedkeytypes'),
    ! grep -qsx 1 /proc/sys/crypto/fips_enabled || accepted=,ecdsa-sha2-nistp256,
    case $accepted in
    ,, | *,ssh-ed25519,*) echo 'key-type ed25519' ;;
    *,ecdsa-sha2-nistp256,*) echo 'key-type ecdsa' ;;
    *) echo 'key-type rsa' ;;
    esac
}
