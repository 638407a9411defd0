#include "go_asm.h"
#include "textflag.h"

// func clone(trap, a0, a1, a2 uintptr, firstCall, onFailure *call, f *failure) int
TEXT ·clone(SB), NOSPLIT|NOFRAME, $0-64
	MOVQ a0+8(FP), DI
	MOVQ a1+16(FP), SI
	MOVQ a2+24(FP), DX
	MOVQ firstCall+32(FP), R12
	MOVQ onFailure+40(FP), R13
	MOVQ f+48(FP), BX
	MOVQ trap+0(FP), AX
	SYSCALL
	TESTQ AX, AX
	JZ   run
	MOVQ AX, ret+56(FP)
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
