# shellcheck shell=sh
# Prints the user's public key, which is created if there is none, and the host's public keys. $1: the type of the user's key.
umask 077
cd && mkdir -p .ssh || exit 1
exec 9<.ssh || exit 1
flock 9
key=
for type in ${1:-ed25519 ecdsa rsa}; do
    [ -z "$key" ] && [ -s ".ssh/id_$type" ] && key=.ssh/id_$type
done
if [ -z "$key" ]; then
    key=.ssh/id_${1:-ed25519}
    ssh-keygen -q -t "${1:-ed25519}" -N "" -C "$(id -un)@$(uname -n)" -f "$key" </dev/null || exit 1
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
