# shellcheck shell=bash disable=SC2034
# A network namespace stands in for a visitor with the address 192.0.2.2.
add_visitor() {
    ip netns add visitor
    ip link add outside type veth peer name inside netns visitor
    ip address add 192.0.2.1/24 dev outside
    ip link set outside up
    nsenter --net=/run/netns/visitor sh -c 'ip address add 192.0.2.2/24 dev inside; ip link set inside up'
}
LOGIN='ssh -n -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectTimeout=3 -l unknown'
reaches() { nsenter --net=/run/netns/visitor timeout 3 bash -c ": </dev/tcp/192.0.2.1/$1"; }
# A ban that begins during the login leaves ssh waiting for an answer.
# shellcheck disable=SC2086 # it is a command line
is_banned_after_login() { nsenter --net=/run/netns/visitor timeout 10 $LOGIN 192.0.2.1 true || not reaches 22; }
