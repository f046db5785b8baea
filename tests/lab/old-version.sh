# shellcheck shell=bash
# For tests of upgrades. Sourced with the caller's arguments; needs HERE. Sets 'old' to the installation in $1, or builds that of the
# release OLD_COMMIT.
OLD_COMMIT=${OLD_COMMIT-68218e7}
TARGET=$HERE/../../target
old=${1:-$TARGET/$OLD_COMMIT/target/lab-root}
if [ $# = 0 ] && [ ! -d "$old" ]; then
    mkdir -p "$TARGET/$OLD_COMMIT"
    git -C "$HERE/../.." archive "$OLD_COMMIT" | tar -x -C "$TARGET/$OLD_COMMIT"
    make -C "$TARGET/$OLD_COMMIT" lab-root
fi

# install_new HOST [TREE]: replaces its files by those of the tree, by default that of 'make lab-root', as the package would.
install_new() {
    tar -c -C "${2:-$TARGET/lab-root}" opt usr | on "$1" 'tar -x -C / --keep-directory-symlink --no-overwrite-dir'
}
