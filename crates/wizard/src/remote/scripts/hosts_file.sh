# shellcheck shell=sh
# Prepended to the scripts that edit /etc/hosts.

# without_lines FILE LINES: removes the lines listed in LINES from FILE. In a container /etc/hosts is a mount point, which cannot
# be replaced and is overwritten instead.
without_lines() {
    cp -a "$1" "$1.$$.new"
    grep -vxF -f "$2" "$1" >"$1.$$.new" || :
    mv -f "$1.$$.new" "$1" 2>/dev/null || { cat "$1.$$.new" >"$1"; rm -f "$1.$$.new"; }
}
