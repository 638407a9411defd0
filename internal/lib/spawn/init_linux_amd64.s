#include "textflag.h"

// func initAddress() *[initSize]byte
TEXT ·initAddress(SB), NOSPLIT|NOFRAME, $0-8
	LEAQ ·initCode(SB), AX
	MOVQ AX, ret+0(FP)
	RET

// func initCode()
// It refers to no symbol, so it runs at any address. BX points to 256 bytes below the stack:
// a struct signalfd_siginfo, and at 128 two of struct pollfd.
TEXT ·initCode(SB), NOSPLIT|NOFRAME, $0-0
	MOVQ SP, BX
	MOVQ 8(BX), SI
	SUBQ $256, BX
	MOVL $15, DI
	MOVL $157, AX // prctl(PR_SET_NAME, argv[0])
	SYSCALL
	XORL DI, DI
	MOVQ BX, SI
	MOVL $1, DX
	XORL AX, AX   // read(0, BX, 1)
	SYSCALL
	MOVL $2, DI
	XORL SI, SI
	MOVL $434, AX // pidfd_open(2, 0)
	SYSCALL
	TESTQ AX, AX
	JS   rest
	MOVL AX, 128(BX)
	MOVL $1, 132(BX) // POLLIN
	MOVL $4, 136(BX)
	MOVL $1, 140(BX)

wait:
	LEAQ 128(BX), DI
	MOVL $2, SI
	XORL DX, DX
	XORL R10, R10
	MOVL $271, AX // ppoll(fds, 2, NULL, NULL)
	SYSCALL
	CMPW 134(BX), $0
	JNE  rest
	MOVL $4, DI
	MOVQ BX, SI
	MOVL $128, DX
	XORL AX, AX   // read(4, BX, 128)
	SYSCALL
	CMPQ AX, $128
	JNE  wait
	CMPL 12(BX), $0 // ssi_pid
	JEQ  wait
	MOVL $2, DI
	MOVL (BX), SI
	MOVL $62, AX  // kill(2, ssi_signo)
	SYSCALL
	JMP  wait

rest:
	MOVQ $-1, DI
	XORL SI, SI
	MOVL $0x40000000, DX
	XORL R10, R10
	MOVL $61, AX  // wait4(-1, NULL, __WALL, NULL)
	SYSCALL
	CMPQ AX, $-10 // ECHILD
	JNE  rest
	XORL DI, DI
	MOVL $231, AX // exit_group(0)
	SYSCALL
	JMP  rest
