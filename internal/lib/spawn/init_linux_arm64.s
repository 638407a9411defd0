#include "textflag.h"

// func initAddress() *[initSize]byte
TEXT ·initAddress(SB), NOSPLIT|NOFRAME, $0-8
	MOVD $·initCode(SB), R0
	MOVD R0, ret+0(FP)
	RET

// func initCode()
// It refers to no symbol, so it runs at any address. R9 points to 256 bytes below the stack:
// a struct signalfd_siginfo, and at 128 two of struct pollfd.
TEXT ·initCode(SB), NOSPLIT|NOFRAME, $0-0
	MOVD RSP, R9
	MOVD 8(R9), R1
	SUB  $256, R9
	MOVD $15, R0
	MOVD $167, R8 // prctl(PR_SET_NAME, argv[0])
	SVC
	MOVD ZR, R0
	MOVD R9, R1
	MOVD $1, R2
	MOVD $63, R8  // read(0, R9, 1)
	SVC
	MOVD $2, R0
	MOVD ZR, R1
	MOVD $434, R8 // pidfd_open(2, 0)
	SVC
	TBNZ $63, R0, rest
	MOVW R0, 128(R9)
	MOVD $1, R1   // POLLIN
	MOVW R1, 132(R9)
	MOVW R1, 140(R9)
	MOVD $4, R1
	MOVW R1, 136(R9)

wait:
	ADD  $128, R9, R0
	MOVD $2, R1
	MOVD ZR, R2
	MOVD ZR, R3
	MOVD $73, R8  // ppoll(fds, 2, NULL, NULL)
	SVC
	MOVHU 134(R9), R0
	CBNZ R0, rest
	MOVD $4, R0
	MOVD R9, R1
	MOVD $128, R2
	MOVD $63, R8  // read(4, R9, 128)
	SVC
	CMP  $128, R0
	BNE  wait
	MOVWU 12(R9), R0 // ssi_pid
	CBZ  R0, wait
	MOVD $2, R0
	MOVWU (R9), R1
	MOVD $129, R8 // kill(2, ssi_signo)
	SVC
	B    wait

rest:
	MOVD $-1, R0
	MOVD ZR, R1
	MOVD $0x40000000, R2
	MOVD ZR, R3
	MOVD $260, R8 // wait4(-1, NULL, __WALL, NULL)
	SVC
	CMN  $10, R0  // ECHILD
	BNE  rest
	MOVD ZR, R0
	MOVD $94, R8  // exit_group(0)
	SVC
	B    rest
