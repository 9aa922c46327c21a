/* Lets an emulated program start itself, as a node does to compile a module.
 *
 * Linux cannot run /proc/self/exe of such a program unless the emulator is registered for the whole machine. So this
 * library starts argv[0] instead, which is the script that runs the emulator. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>

/* Native child processes cannot load this library. */
__attribute__((constructor)) static void hide_from_children(void) {
    unsetenv("LD_PRELOAD");
}

int posix_spawnp(pid_t *child, const char *program, const posix_spawn_file_actions_t *actions,
                 const posix_spawnattr_t *attributes, char *const arguments[], char *const environment[]) {
    __typeof__(posix_spawnp) *spawn = dlsym(RTLD_NEXT, "posix_spawnp");
    if (strcmp(program, "/proc/self/exe") == 0) {
        program = program_invocation_name;
    }
    return spawn(child, program, actions, attributes, arguments, environment);
}
