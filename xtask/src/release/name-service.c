// Static glibc loads the host's libraries for each further service in nsswitch.conf, and crashes in
// them. This file is linked into the released programs, and limits them to the built-in services.
#include <nss.h>

__attribute__((constructor)) static void use_built_in_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
    __nss_configure_lookup("services", "files");
}
