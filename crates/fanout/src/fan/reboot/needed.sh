# shellcheck shell=sh disable=SC2154
# Whether something old still runs on a host: the rule of "Facts" in cfshow(8), for host.sh. It needs packages.sh.
# crates/master/src/fleet/facts/reboot.rs has the same rule for the agent.

is_newer_than_boot() { [ -e "$1" ] && [ "$(stat -L -c %Z "$1")" -gt "$booted" ]; }

# The numbers with which each release of a kernel begins. What follows them names its flavour.
kernel_numbers() { sed -E 's/[^-.0-9].*//; s/[-.]+$//; s/-/./g'; }

# The release of a kernel in /boot with higher numbers than the running one, if that is from /boot too.
newer_kernel() {
    [ -e "/boot/vmlinuz-$(uname -r)" ] || return 0
    for file in /boot/vmlinuz-[0-9]*; do
        echo "$(echo "${file#*-}" | kernel_numbers) ${file#*-}"
    done | sort -V -k 1,1 | tail -n 1 | {
        read -r numbers release
        [ "$numbers" = "$(uname -r | kernel_numbers)" ] || echo "$release"
    }
}

# A line for each service that has mapped a program or library which was replaced since.
old_services() {
    grep -E -m 1 ' r.xp .* /(usr|lib|lib64|bin|sbin|opt)/.* \(deleted\)$' /proc/[0-9]*/maps /dev/null 2>/dev/null |
        while IFS= read -r line; do
            unit=$(sed -nE 's,.*/system\.slice/(.*/)?([^/]+\.service)(/.*)?$,\2,p' "${line%%/maps:*}/cgroup" 2>/dev/null | head -n 1)
            [ "${line%%/maps:*}" != /proc/1 ] || unit=init
            file=${line##*/}
            [ -z "$unit" ] || echo "$unit runs an old ${file% (deleted)}"
        done | sort -u -k 1,1
}

# A line for each reason that a reboot would remove.
reboot_reasons() {
    for file in /run/reboot-required /run/reboot-needed; do [ ! -e $file ] || echo "$file exists"; done
    for file in /boot/vmlinu*; do ! is_newer_than_boot "$file" || { echo 'a kernel was installed'; break; }; done
    for file in /lib/firmware/intel-ucode /lib/firmware/amd-ucode; do
        ! is_newer_than_boot $file || { echo 'microcode was installed'; break; }
    done
    for file in /lib/libc.so.6 /lib64/libc.so.6 "/lib/$(uname -m)-linux-gnu/libc.so.6"; do
        ! is_newer_than_boot "$file" || { echo 'the C library was replaced'; break; }
    done
    # Its status is 1 both for a needed reboot and if the plugin is missing.
    case $manager in
    dnf*) "$manager" --cacheonly '--disablerepo=*' needs-restarting -r 2>/dev/null | sed -n 's/^ *\* \(.*\)/\1 was upgraded/p' ;;
    esac
    old_services
}

# Prints nothing if the answer is unknown.
reboot_needed() {
    # A container is younger than its kernel.
    booted=$(($(sed -n 's/^btime //p' /proc/stat) + $(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20) / 100))
    reasons=$(reboot_reasons) kernel=$(newer_kernel)
    [ -z "$reasons" ] || printf '%s\n' "$reasons" | say_each reason
    # The host has booted since that kernel came, so another reboot would not start it either.
    [ -z "$kernel" ] || is_newer_than_boot "/boot/vmlinuz-$kernel" || say unused-kernel "$kernel"
    [ -z "$reasons" ] || { say needed yes; return; }
    for file in /boot/vmlinu* /var/lib/dpkg/status /var/lib/rpm; do
        [ ! -e "$file" ] || { say needed no; return; }
    done
}
