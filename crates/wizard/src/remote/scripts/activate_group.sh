# shellcheck shell=sh
# Activates the volume group $1 on this node alone. One that another member has used belongs to that one; the package does not run.
own=$(lvm systemid 2>/dev/null | sed -n 's/^ *system ID: *//p')
owner=$(vgs --foreign --noheadings -o systemid "$1" 2>/dev/null | tr -d ' ')
if [ -n "$own" ] && [ -n "$owner" ] && [ "$owner" != "$own" ]; then
    vgchange -q -y --config "local/extra_system_ids=[\"$owner\"]" --systemid "$own" "$1" || exit
fi
exec vgchange -a ey "$1"
