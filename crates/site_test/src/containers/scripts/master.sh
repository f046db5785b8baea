#!/bin/bash
# master.sh COMMAND ARGUMENT...: what cftest, and the cases of a role, do on the master.
#
# Below /var/lib/cftest, 'received' is what cftest has sent, 'site' is what is pushed, and 'prepared' has the files that the scripts
# prepare.sh have changed there. 'made' keeps the stand-ins, so that they are the same in each push.
set -eu -o pipefail
TOP=/var/lib/cftest
TREE=/var/opt/dsau/cfengine_master
mkdir -p $TOP/{made,prepared,site}
cd $TOP/site

# A test is not the place to ask whether a change is intended.
PUSH=(cfrun --from "$TOP/site" --exit-status --allow-deletions --allow-non-strict --allow-readable --allow-stale --allow-stopped)

digest() { sha256sum | cut -d' ' -f1; }

encrypt() {
    mkdir -p "$(dirname "$1")"
    age -R $TREE/recipients -o "$1"
}

# make_stand_in FILE: prints the path of the content. FILE is that content, a directory, or a script that prints the content.
make_stand_in() {
    local made
    made=$TOP/made/$(tar -c --sort=name --mtime=@0 -C "$(dirname "$1")" "./${1##*/}" | digest)
    if [ ! -e "$made" ]; then
        if [ -d "$1" ]; then
            tar -c -C "$1" .
        elif [[ $1 == *.cftest-script ]]; then
            (cd "$(mktemp -d)" && bash -e -o pipefail "$1" </dev/null) || { echo "the stand-in for ${2-$1} has failed" >&2 && exit 1; }
        else
            cat "$1"
        fi >"$made.new"
        mv "$made.new" "$made"
    fi
    echo "$made"
}

# Standard input is an archive with the site, the downloads, and the stand-ins, whose directories are numbered.
receive() {
    local dir target content
    cd $TOP
    rm -rf received site
    mkdir -p received/{site,stand-ins,downloads} /var/opt/dsau/cfengine/records/downloads
    tar -x -m -p --no-same-owner -C received
    cp -a received/downloads/. /var/opt/dsau/cfengine/records/downloads
    cp $TREE/recipients received/site/

    for dir in "$TOP"/received/stand-ins/*/; do
        [ -d "$dir" ] || continue
        target=$(cat "$dir/target")
        content=$(make_stand_in "$dir"content* "$target")
        if [[ $target == *.age ]]; then
            [ -e "$content.age" ] || encrypt "$content.age" <"$content"
            install -D -m 644 "$content.age" "received/site/$target"
        else
            printf '\nurl = "file://%s"\nsha256 = "%s"\n' "$content" "$(digest <"$content")" >>"received/site/$target"
        fi
    done
    cp -a received/site site
    cp -a prepared/. site
}

# Prints what a rollout to the host of a case says, without the frames and the copies of the policy. 'output' gets all of it.
roll_out() {
    "${PUSH[@]}" --batch 1 server </dev/null 2>&1 | tee $TOP/output |
        sed -E '/^- - - |\[ Hailing |: (Copying from|Updated image \/var\/opt\/dsau\/|Finished script)|^cfengine:server:$/d'
}

case $1 in
enroll)
    # Standard input is the list of all hosts. The arguments are those that run.
    shift
    cat >$TOP/cfrun.hosts
    cp /opt/cftest/key /root/.ssh/id_ed25519
    [ $# = 0 ] || ssh-keyscan -t ed25519 "$@" >>/root/.ssh/known_hosts 2>/dev/null
    printf '%s\n' 'Host *' 'StrictHostKeyChecking accept-new' >/root/.ssh/config
    if [ $# = 0 ]; then
        echo MANAGE_CLIENTS=n >$TOP/answers
        csync_wizard --no-run -f $TOP/answers </dev/null
    fi
    csync_wizard --no-run --enable staging --enable secrets "$@" </dev/null
    cat $TOP/cfrun.hosts >$TREE/inputs/cfrun.hosts
    ;;
log-in)
    # Prints the first line 'USER PORT' of standard input with which the key of the test gets a shell at this address.
    while read -r user port || [ -n "$user" ]; do
        said=$(timeout 30 ssh -n -F none -i /opt/cftest/key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
            -o LogLevel=ERROR -o ConnectTimeout=10 -p "$port" "$user@$2" 'echo logged in') || continue
        [[ $said != *'logged in'* ]] || { echo "$user $port" && exit; }
    done
    exit 1
    ;;
receive) receive ;;
keep-prepared)
    find . -type f -print0 | while IFS= read -r -d '' file; do
        cmp -s "$file" "../received/site/$file" || cp -a --parents "$file" ../prepared
    done
    ;;
push) exec "${PUSH[@]}" "${@:2}" </dev/null ;;
write) install -D -m "$3" /dev/stdin "$2" ;;
append) cat >>"$2" ;;
encrypt) encrypt "$2" ;;
delete) rm "$2" ;;
accepts)
    cat >values/server.toml
    roll_out
    ;;
rejects)
    touch values/server.toml
    mv values/server.toml $TOP/accepted.toml
    cat >values/server.toml
    if roll_out; then
        echo 'the rollout has succeeded, but must fail' >&2
        exit 1
    fi
    grep -qE -e "$2" $TOP/output || { echo "the rollout has failed, but its output does not match: $2" >&2 && exit 1; }
    ;;
discard) mv $TOP/accepted.toml values/server.toml ;;
second-run)
    cfrun --no-freeze --exit-status --json server </dev/null >$TOP/events || { cat $TOP/events; exit 1; }
    if grep -F '"outcome":"repaired"' $TOP/events; then
        echo 'a second run has changed something' >&2
        exit 1
    fi
    ;;
esac
