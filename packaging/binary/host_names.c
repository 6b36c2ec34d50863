// Makes the static command look up host names in /etc/hosts and DNS only.
//
// Those two are built into glibc since 2.34. For every other source in /etc/nsswitch.conf (myhostname, resolve, mdns), a static
// program would load a library of the machine, and may crash if that was made for another version of glibc.

#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static meshstore needs glibc 2.34 or newer on the machine that builds it"
#endif

__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
