# shellcheck shell=bash disable=SC2034
# The processors that packages can be made for, and what each needs.

# select_arch ARCH: takes a name as `uname -m` prints it. Fails if this machine cannot build for it, and otherwise sets:
#   rust_target   Rust's name for it; empty for this machine's processor, like the next two
#   tool_prefix   what the names of gcc and binutils begin with
#   emulator      the program that runs what was built
#   dist          where cargo puts that, from the root of the checkout
select_arch() {
    rust_target='' tool_prefix='' emulator='' dist=target/dist
    [ -n "$1" ] && [ "$1" != "$(uname -m)" ] || return 0
    [ "$1" = aarch64 ] || return 1
    rust_target=aarch64-unknown-linux-gnu
    tool_prefix=aarch64-linux-gnu-
    emulator="qemu-aarch64"
    dist=target/$rust_target/dist
}
