#include "go_asm.h"
#include "textflag.h"

#define SYS_clone3 435

// func clone(args *cloneArgs, size uintptr, first, onFailure *call, f *failure) int
TEXT ·clone(SB), NOSPLIT|NOFRAME, $0-48
	MOVQ args+0(FP), DI
	MOVQ size+8(FP), SI
	MOVQ first+16(FP), R12
	MOVQ onFailure+24(FP), R13
	MOVQ f+32(FP), BX
	MOVQ $SYS_clone3, AX
	SYSCALL
	TESTQ AX, AX
	JZ   run
	MOVQ AX, ret+40(FP)
	RET

	// The child. Its stack is the parent's, and must not be touched.
next:
	ADDQ $call__size, R12

run:
	MOVQ call_trap(R12), AX
	MOVQ (call_args+0)(R12), DI
	MOVQ (call_args+8)(R12), SI
	MOVQ (call_args+16)(R12), DX
	MOVQ (call_args+24)(R12), R10
	MOVQ (call_args+32)(R12), R8
	MOVQ (call_args+40)(R12), R9
	SYSCALL
	CMPQ AX, $-4095
	JCS  next                      // success
	NEGQ AX
	CMPQ AX, $64
	JCC  failed
	MOVQ call_tolerated(R12), CX
	BTQ  AX, CX
	JCS  next

failed:
	MOVQ R12, failure_call(BX)
	MOVQ AX, failure_errno(BX)
	MOVQ R13, R12
	JMP  run
