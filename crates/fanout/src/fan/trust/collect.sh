# shellcheck shell=sh
# Prints the user's public key, which is created if there is none, and the host's public keys. $1: the type of the user's key.
# $2: not empty if it is to stand in for the Ed25519 key.
umask 077
cd && mkdir -p .ssh || exit 1
exec 9<.ssh || exit 1
flock 9
# A key without a passphrase must not take the place of one that has it.
if [ "${2-}" ]; then
    case $(ssh-keygen -y -P "" -f .ssh/id_ed25519 2>&1) in *passphrase*) exit 1 ;; esac
fi
key=
for type in ${1:-ed25519 ecdsa rsa}; do
    [ -z "$key" ] && [ -s ".ssh/id_$type" ] && key=.ssh/id_$type
done
if [ -z "$key" ]; then
    # In FIPS mode ssh-keygen refuses Ed25519.
    for type in ${1:-ed25519 ecdsa rsa}; do
        ssh-keygen -q -t "$type" -N "" -C "$(id -un)@$(uname -n)" -f ".ssh/id_$type" </dev/null && key=.ssh/id_$type && break
    done
    [ "$key" ] || exit 1
fi
if [ -s "$key.pub" ]; then
    echo "key $(cat "$key.pub")"
else
    echo "key $(ssh-keygen -y -P "" -f "$key") $(id -un)@$(uname -n)"
fi
for file in /etc/ssh/ssh_host_*_key.pub; do
    [ -s "$file" ] && echo "host $(cat "$file")"
done
exit 0
