# The boot sector loads the program, enters 64-bit mode, enables AVX-512 and calls `check`.
.section .boot, "ax"
.code16
.global _start
_start:
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %ss
    mov $_start, %sp
    mov $read_request, %si
    mov $0x42, %ah
    int $0x13
    cli
    movl $0x2003, 0x1000        # three page tables map the first 2 MiB
    movl $0x3003, 0x2000
    movl $0x83, 0x3000
    mov $0x1000, %eax
    mov %eax, %cr3
    mov $0x40620, %eax          # XSAVE, SSE and PAE
    mov %eax, %cr4
    mov $0xc0000080, %ecx
    rdmsr
    or $0x100, %eax             # long mode
    wrmsr
    lgdt segment_table
    mov $0x80000013, %eax       # paging and protection
    mov %eax, %cr0
    ljmp $8, $long_mode
.code64
long_mode:
    mov $0x90000, %esp
    xor %ecx, %ecx
    xor %edx, %edx
    mov $0xe7, %eax             # all vector registers
    xsetbv
    call check
read_request:
    .word 16, 127, 0, 0x7e0     # 127 sectors to 0x7e00
    .quad 1
segments:
    .quad 0, 0x00209a0000000000
segment_table:
    .word 15
    .long segments
.org 510
    .word 0xaa55

# What the compiler expects of a C library.
.text
.global memset, memcpy, bcmp
memset:
    mov %rdi, %r8
    mov %esi, %eax
    mov %rdx, %rcx
    rep stosb
    mov %r8, %rax
    ret
memcpy:
    mov %rdi, %rax
    mov %rdx, %rcx
    rep movsb
    ret
bcmp:
    mov %rdx, %rcx
    xor %eax, %eax
    repe cmpsb
    setne %al
    ret
