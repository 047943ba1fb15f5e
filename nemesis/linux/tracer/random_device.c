/* An LD_PRELOAD library that replaces std::random_device of libstdc++. That uses the RDRAND instruction, which a tracer
 * cannot intercept. It needs no C library, so any program can load it. */
#include <sys/syscall.h>

unsigned random_device_value(void) __asm__("_ZNSt13random_device9_M_getvalEv");

unsigned random_device_value(void) {
  unsigned value = 0;
  long call = SYS_getrandom;
  __asm__ volatile("syscall" : "+a"(call) : "D"(&value), "S"(sizeof value), "d"(0) : "rcx", "r11", "memory");
  return value;
}
