# shellcheck shell=bash
# What the benchmarks of pushes share. Builds the `dist` profile, unless ROOT names an installation.

if [ -z "${ROOT-}" ]; then
    ROOT=$PWD/target/bench-root
    rm -rf "$ROOT"
    make -s dist && make -s install DESTDIR="$ROOT"
fi
# shellcheck source=tests/scenarios/lib.sh
. tests/scenarios/lib.sh

# Hosts of the lab see /usr of this machine.
ANSIBLE=/usr/lib/dsau-bench-ansible/bin
# shellcheck disable=SC2034 # the benchmarks use it
PLAY="LC_ALL=C.UTF-8 $ANSIBLE/ansible-playbook </dev/null"

# An untimed run compiles the modules that are used.
install_ansible() {
    [ ! -x $ANSIBLE/ansible-community ] || return 0
    /usr/bin/python3 -m venv "${ANSIBLE%/*}"
    $ANSIBLE/pip install --quiet --no-compile ansible
}

configure_ansible() { # configure_ansible HOST...
    printf '%s\n' "$@" | on master 'cat >/root/inventory'
    on master 'cat >/root/.ansible.cfg' <<'CONFIG'
[defaults]
inventory = /root/inventory
forks = 16
interpreter_python = /usr/bin/python3
[ssh_connection]
pipelining = true
ssh_args = -o ControlMaster=auto -o ControlPersist=3600
CONFIG
}

playbook() { # playbook NAME TASK...: the last task notifies the service
    on master "cat >/root/$1.yml" <<PLAYBOOK
- hosts: all
  gather_facts: false
  tasks:
$(printf '    - %s\n' "${@:2}")
      notify: reload
  handlers:
    - name: reload
      command: /etc/init.d/app reload
PLAYBOOK
}

timed() { # timed NAME COMMAND: runs it on the master, and adds its milliseconds to those of this name
    must master "began=\$(date +%s%N) && $2 && echo \$(((\$(date +%s%N) - began) / 1000000)) >/root/millis"
    on master 'cat /root/millis' >>"$scratch/$1"
}

median() { sort -n "$scratch/$1" | awk '{ times[NR] = $1 } END { print times[int((NR + 1) / 2)] }'; }
