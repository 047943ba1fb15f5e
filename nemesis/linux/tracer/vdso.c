/* A replacement for the kernel's vDSO, which reads the virtual clock without a stop in the tracer.
 *
 * One shared memory segment holds a minimal ELF image and, on the next page, the clock. Each program gets it at the
 * same address. Where that fails the program gets no vDSO, and every reading is a traced call.
 */
#include "virtual_time.h"

#include <elf.h>
#include <string.h>
#include <sys/shm.h>
#include <unistd.h>

#define ADDRESS 0x7ffff8000000ULL /* without randomization, this lies in the gap between the mappings and the stack */
#define PAGE_BYTES 4096
#define SYMBOLS 4              /* the first one is null */
#define VERSION 2              /* the first index that is not reserved */
#define VERSION_HASH 0x3ae75f6 /* the ELF hash of its name */
#define WALL_CLOCKS (1 << CLOCK_REALTIME | 1 << CLOCK_REALTIME_COARSE)
#define MONOTONIC_CLOCKS                                                                                               \
  (1 << CLOCK_MONOTONIC | 1 << CLOCK_MONOTONIC_RAW | 1 << CLOCK_MONOTONIC_COARSE | 1 << CLOCK_BOOTTIME)

/* These functions are copied into the image, so they must refer to nothing outside their section. */
#define COPIED __attribute__((section("vdso_code"), noinline, no_sanitize("address", "undefined")))
extern const char __start_vdso_code[], __stop_vdso_code[];

COPIED static long vdso_clock_gettime(unsigned clock, volatile struct timespec *time) {
  volatile struct clock_page *page = (void *)(ADDRESS + PAGE_BYTES);
  if (clock > CLOCK_BOOTTIME || !((WALL_CLOCKS | MONOTONIC_CLOCKS) >> clock & 1) || page->readings_left <= 0) {
    long result = SYS_clock_gettime;
    __asm__ volatile("syscall" : "+a"(result) : "D"(clock), "S"(time) : "rcx", "r11", "memory");
    return result;
  }
  page->readings_left--;
  page->now_ns += page->reading_ns;
  int64_t time_ns = page->now_ns + (WALL_CLOCKS >> clock & 1) * page->wall_offset_ns;
  time->tv_sec = time_ns / NS_PER_S;
  time->tv_nsec = time_ns % NS_PER_S;
  return 0;
}

COPIED static long vdso_gettimeofday(volatile struct timeval *time, uint64_t *zone) {
  struct timespec now;
  vdso_clock_gettime(CLOCK_REALTIME, &now);
  if (time != NULL) {
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
  }
  if (zone != NULL) *zone = 0;
  return 0;
}

COPIED static time_t vdso_time(time_t *time) {
  struct timespec now;
  vdso_clock_gettime(CLOCK_REALTIME, &now);
  if (time != NULL) *time = now.tv_sec;
  return now.tv_sec;
}

struct image {
  Elf64_Ehdr header;
  Elf64_Phdr segments[2];
  Elf64_Dyn dynamic[9];
  Elf64_Sym symbols[SYMBOLS];
  struct {
    Elf64_Word bucket_count, symbol_count, first, next[SYMBOLS];
  } hash;
  Elf64_Verdef version;
  Elf64_Verdaux version_name;
  Elf64_Versym symbol_versions[SYMBOLS];
  char names[SYMBOLS + 2][32]; /* the last ones are those of the image and of its version */
  _Alignas(64) char code[2048];
};
#define AT(member) offsetof(struct image, member)

static struct clock_page unshared_clocks;
struct clock_page *clocks = &unshared_clocks;
static int segment = -1;
static uint64_t call_address; /* of a system call instruction in the image */

static void fill(struct image *image) {
  *image = (struct image){
      .header = {.e_ident = {ELFMAG0, ELFMAG1, ELFMAG2, ELFMAG3, ELFCLASS64, ELFDATA2LSB, EV_CURRENT},
                 .e_type = ET_DYN,
                 .e_machine = EM_X86_64,
                 .e_version = EV_CURRENT,
                 .e_phoff = AT(segments),
                 .e_ehsize = sizeof(Elf64_Ehdr),
                 .e_phentsize = sizeof(Elf64_Phdr),
                 .e_phnum = 2},
      .segments = {{PT_LOAD, PF_R | PF_X, 0, 0, 0, sizeof *image, sizeof *image, PAGE_BYTES},
                   {PT_DYNAMIC, PF_R, AT(dynamic), AT(dynamic), 0, sizeof image->dynamic, sizeof image->dynamic, 8}},
      .dynamic = {{DT_HASH, {AT(hash)}},
                  {DT_SYMTAB, {AT(symbols)}},
                  {DT_SYMENT, {sizeof(Elf64_Sym)}},
                  {DT_STRTAB, {AT(names)}},
                  {DT_STRSZ, {sizeof image->names}},
                  {DT_SONAME, {SYMBOLS * sizeof *image->names}},
                  {DT_VERDEF, {AT(version)}},
                  {DT_VERSYM, {AT(symbol_versions)}}},
      .version = {VER_DEF_CURRENT, 0, VERSION, 1, VERSION_HASH, sizeof(Elf64_Verdef), 0},
      .version_name = {(SYMBOLS + 1) * sizeof *image->names, 0},
      .symbol_versions = {0, VERSION, VERSION, VERSION},
      .hash = {1, SYMBOLS, 1, {0, 2, 3, 0}}, /* one chain through all symbols */
      .names = {"", "__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time", "linux-vdso.so.1", "LINUX_2.6"},
  };
  const char *functions[SYMBOLS] = {NULL, (void *)vdso_clock_gettime, (void *)vdso_gettimeofday, (void *)vdso_time};
  for (int i = 1; i < SYMBOLS; i++)
    image->symbols[i] = (Elf64_Sym){.st_name = i * sizeof *image->names,
                                    .st_info = ELF64_ST_INFO(STB_GLOBAL, STT_FUNC),
                                    .st_shndx = 1,
                                    .st_value = AT(code) + (functions[i] - __start_vdso_code)};
  memcpy(image->code, __start_vdso_code, __stop_vdso_code - __start_vdso_code);
}

void create_vdso(void) {
  int created = shmget(IPC_PRIVATE, 2 * PAGE_BYTES, 0700);
  char *memory = shmat(created, NULL, 0);
  shmctl(created, IPC_RMID, NULL); /* Linux lets it be attached until its last user has ended */
  if (memory == (void *)-1) return;
  fill((struct image *)memory);
  clocks = (struct clock_page *)(memory + PAGE_BYTES);
  segment = created;
  const char *call = memmem(memory, sizeof(struct image), &(uint16_t){SYSCALL_INSTRUCTION}, sizeof(uint16_t));
  call_address = ADDRESS + (call - memory);
}

/* Makes a new program attach the segment. Returns its address, or 0. */
uint64_t map_vdso(pid_t tid) {
  return segment >= 0 && inject_call(tid, SYS_shmat, segment, ADDRESS, SHM_EXEC, 0) == ADDRESS ? ADDRESS : 0;
}

/* Returns the address of a system call instruction, or 0 if the program has no vDSO. */
uint64_t find_vdso_call(pid_t tid) {
  uint16_t code;
  return read_memory(tid, call_address, &code, sizeof code) && code == SYSCALL_INSTRUCTION ? call_address : 0;
}
