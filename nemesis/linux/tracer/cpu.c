/* Answers the CPUID instruction with a fixed Intel Haswell without RDRAND, so that libraries choose the same code on
 * every machine. The simulator has checked that the real CPU has these features (harness/addons/virtual/cpu.py). */
#include "virtual_time.h"

#include <cpuid.h>
#include <string.h>

#define CPUID_INSTRUCTION 0xa20f
#define HASWELL 0x306c3
#define XSAVE_LEAF 0xd
#define BRAND_LEAF 0x80000002
#define CPUS 2
#define LINE_BYTES 64
#define BASE_FEATURES 0x178bfbff /* all that every x86-64 has, up to SSE2, and that there are several CPUs */
#define V3_FEATURES                                                                                                    \
  (bit_SSE3 | bit_PCLMUL | bit_SSSE3 | bit_FMA | bit_CMPXCHG16B | bit_SSE4_1 | bit_SSE4_2 | bit_MOVBE | bit_POPCNT |   \
   bit_AES | bit_XSAVE | bit_OSXSAVE | bit_AVX | bit_F16C)
#define V4_FEATURES (bit_AVX512F | bit_AVX512DQ | bit_AVX512CD | bit_AVX512BW | bit_AVX512VL)
#define SYSCALL_NX_RDTSCP (1 << 11 | 1 << 20 | 1 << 27)

int cpu_level;

struct leaf {
  uint32_t eax, ebx, ecx, edx;
};

static struct leaf cache(uint32_t index) {
  enum { DATA = 1, CODE, UNIFIED, WAYS = 8, SELF_INITIALIZING = 1 << 8 };
  static const struct {
    uint32_t type, level, kib;
  } caches[] = {{DATA, 1, 32}, {CODE, 1, 32}, {UNIFIED, 2, 256}, {UNIFIED, 3, 8192}};
  if (index >= COUNT(caches)) return (struct leaf){0};
  return (struct leaf){.eax = caches[index].type | caches[index].level << 5 | SELF_INITIALIZING | (CPUS - 1) << 26,
                       .ebx = (WAYS - 1) << 22 | (LINE_BYTES - 1),
                       .ecx = caches[index].kib * 1024 / WAYS / LINE_BYTES - 1};
}

static struct leaf answer(uint32_t number, uint32_t index) {
  static const char brand[3 * sizeof(struct leaf)] = "splitbrain virtual CPU";
  struct leaf leaf = {0};
  switch (number) {
  case 0:
    return (struct leaf){XSAVE_LEAF, signature_INTEL_ebx, signature_INTEL_ecx, signature_INTEL_edx};
  case 1:
    return (struct leaf){HASWELL, CPUS << 16 | LINE_BYTES / 8 << 8, V3_FEATURES, BASE_FEATURES};
  case 2:
    return (struct leaf){.eax = 0xff01}; /* leaf 4 describes the caches */
  case 4:
    return cache(index);
  case 7:
    if (index == 0) leaf.ebx = bit_BMI | bit_AVX2 | bit_BMI2 | (cpu_level >= 4 ? V4_FEATURES : 0);
    return leaf;
  case 0xb: /* the topology: one thread in each core, then the cores */
    return index < 2 ? (struct leaf){index, index ? CPUS : 1, (index + 1) << 8 | index, 0} : leaf;
  case XSAVE_LEAF: /* the real registers are saved, so their sizes must be real */
    __cpuid_count(number, index, leaf.eax, leaf.ebx, leaf.ecx, leaf.edx);
    return leaf;
  case 0x80000000:
    return (struct leaf){.eax = 0x80000008};
  case 0x80000001:
    return (struct leaf){.ecx = bit_LAHF_LM | bit_ABM, .edx = bit_LM | SYSCALL_NX_RDTSCP};
  case BRAND_LEAF ... BRAND_LEAF + 2:
    memcpy(&leaf, brand + (number - BRAND_LEAF) * sizeof leaf, sizeof leaf);
    return leaf;
  case 0x80000006:
    return (struct leaf){.ecx = 256 << 16 | 6 << 12 | LINE_BYTES}; /* the second cache again */
  case 0x80000007:
    return (struct leaf){.edx = 1 << 8}; /* the time stamp counter has a constant rate */
  case 0x80000008:
    return (struct leaf){.eax = 48 << 8 | 46}; /* the bits of virtual and physical addresses */
  default:
    return leaf;
  }
}

/* At a SIGSEGV; returns whether CPUID has raised it. */
bool emulate_cpuid(struct thread *thread) {
  registers regs;
  uint16_t code = 0;
  if (cpu_level == 0 || !trace(PTRACE_GETREGS, thread->tid, 0, &regs)) return false;
  if (!read_memory(thread->tid, regs.rip, &code, sizeof code) || code != CPUID_INSTRUCTION) return false;
  struct leaf leaf = answer(regs.rax, regs.rcx);
  regs.rax = leaf.eax;
  regs.rbx = leaf.ebx;
  regs.rcx = leaf.ecx;
  regs.rdx = leaf.edx;
  regs.rip += sizeof code;
  return trace(PTRACE_SETREGS, thread->tid, 0, &regs);
}
