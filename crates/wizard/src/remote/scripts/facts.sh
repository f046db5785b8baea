# shellcheck shell=sh
# Prints facts as lines of a keyword and a value: time, version, key, trusted keys at the master's addresses $@, policy files,
# cfservd, the last run of cfagent, failures to fetch, and the number of changes that a run would make now.
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
date '+now %s'
[ -x "$R/opt/dsau/sbin/cfagent" ] || exit 90
"$R/opt/dsau/sbin/cfkey" --version </dev/null | sed 's/.* /version /'
# One process for all digests.
addresses=$*
set -- "$work/ppkeys/localhost.pub"
for address in $addresses; do set -- "$@" "$work/ppkeys/root-$address.pub"; done
for name in update.conf cf.main cfagent.conf cfservd.conf cfrun.hosts; do set -- "$@" "$work/inputs/$name"; done
sha256sum -- "$@" 2>/dev/null | while read -r digest file; do
    case $file in
    */localhost.pub) echo "key $digest" ;;
    */root-*.pub) echo "trusts $digest" ;;
    *) echo "policy ${file##*/} $digest" ;;
    esac
done
pid='' comm='' boot=''
[ ! -f "$work/cfservd.pid" ] || read -r pid <"$work/cfservd.pid"
[ ! -f "/proc/${pid:-none}/comm" ] || read -r comm <"/proc/$pid/comm"
[ "$comm" != cfservd ] || echo running
if [ -f "$R/etc/rc.config.d/cfservd" ]; then
    while IFS= read -r line || [ -n "$line" ]; do
        case $line in CSYNC_CONFIGURED=1*) boot=yes ;; esac
    done <"$R/etc/rc.config.d/cfservd"
fi
[ -z "$boot" ] || echo boot
last=$("$R/opt/dsau/sbin/cfshow" --last --json 2>/dev/null)
# Its last line.
last=${last##*"
"}
[ -z "$last" ] || echo "last $last"
[ -f "$work/inputs/update.conf" ] || exit 0
# Of the policy itself the digests have told already.
said=$("$R/opt/dsau/sbin/cfagent" --dry-run --no-lock --no-splay --json </dev/null 2>/dev/null)
case $said in
*'"event":"summary"'*)
    printf '%s\n' "$said" | awk '/"phase":"update"/ && /"outcome":"failed"/ { print "update " $0 }
        /"phase":"main"/ && /"outcome":"repaired"/ { n++ } END { print "drift " n + 0 }'
    ;;
esac
exit 0
