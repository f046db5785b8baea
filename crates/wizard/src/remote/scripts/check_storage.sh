# shellcheck shell=sh
# Checks whether a member can run the package, and changes nothing. $1: what is checked, or all; $2: the volume group, the
# DRBD resource or nothing; $3: the device; $4: the mount point; $5: the type of the file system.
R=${DSAU_ROOT:-}
[ -x "$R/opt/dsau/sbin/cfkey" ] && [ -x "$R/opt/dsau/sbin/cfagent" ] || exit 90
[ -n "$R" ] || [ "$(id -u)" = 0 ] || exit 91
what=$1 group=$2 device=$3 point=$4 type=$5
is_checked() { [ "$what" = all ] || [ "$what" = "$1" ]; }
no() { echo "$*"; exit 1; }
if is_checked group; then
    case $group in
    '') ;;
    drbd:*)
        resource=$(drbdadm dump "${group#drbd:}" 2>&1) ||
            no "drbdadm cannot read the resource ${group#drbd:}: $(echo "$resource" | head -n 1)"
        echo "$resource" | grep -Eq 'fencing +resource-and-stonith|quorum +(majority|all|[1-9])' ||
            no "DRBD would make an old copy of ${group#drbd:} primary: set 'fencing resource-and-stonith', as cluster.md shows"
        ;;
    *)
        # The group may belong to another member.
        vgs --foreign "${group#/dev/}" >/dev/null 2>&1 || no "there is no volume group $group"
        lvm systemid 2>/dev/null | grep -q ': *[^ ]' || lvmconfig activation/volume_list >/dev/null 2>&1 ||
            lvmconfig --type full global/use_lvmlockd 2>/dev/null | grep -q '=1' ||
            no "LVM lets all nodes activate $group at once: set 'system_id_source = \"uname\"' in /etc/lvm/lvm.conf on all members"
        ;;
    esac
fi
if is_checked device; then
    case $group in
    '' | drbd:*) [ -b "$device" ] || no "$device is not a block device" ;;
    *) lvs --foreign "$device" >/dev/null 2>&1 || no "there is no logical volume $device" ;;
    esac
    at=$(findmnt -n -o TARGET -S "$device" | head -n 1)
    [ -z "$at" ] || no "$device is mounted at $at; unmount it first"
fi
if is_checked mount; then
    [ ! -e "$R$point" ] || [ -d "$R$point" ] || no "$point is not a directory"
    ! mountpoint -q "$R$point" || no "something else is mounted at $point"
    [ -z "$(ls -A "$R$point" 2>/dev/null)" ] || no "$point is not empty, and its files would be hidden"
fi
# What is on a volume that is not active, or on a DRBD resource that is secondary, cannot be told.
if is_checked type && [ -b "$device" ] && head -c 1 "$device" >/dev/null 2>&1 && command -v blkid >/dev/null; then
    found=$(blkid -p -o value -s TYPE "$device")
    [ -n "$found" ] || no "there is no file system on $device; 'mkfs.$type $device' makes one"
    [ "$found" = "$type" ] || no "the file system on $device is $found, not $type"
fi
