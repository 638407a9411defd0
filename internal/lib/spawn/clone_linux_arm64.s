#include "go_asm.h"
#include "textflag.h"

// func clone(trap, a0, a1, a2 uintptr, firstCall, onFailure *call, f *failure) int
TEXT ·clone(SB), NOSPLIT|NOFRAME, $0-64
	MOVD a0+8(FP), R0
	MOVD a1+16(FP), R1
	MOVD a2+24(FP), R2
	MOVD firstCall+32(FP), R9
	MOVD onFailure+40(FP), R10
	MOVD f+48(FP), R11
	MOVD trap+0(FP), R8
	SVC
	CBZ  R0, run
	MOVD R0, ret+56(FP)
	RET

	// The child. Its stack is the parent's, and must not be touched.
next:
	ADD $call__size, R9

run:
	MOVD call_trap(R9), R8
	MOVD (call_args+0)(R9), R0
	MOVD (call_args+8)(R9), R1
	MOVD (call_args+16)(R9), R2
	MOVD (call_args+24)(R9), R3
	MOVD (call_args+32)(R9), R4
	MOVD (call_args+40)(R9), R5
	SVC
	CMN  $4095, R0
	BCC  next                   // success
	NEG  R0, R0
	CMP  $64, R0
	BHS  failed
	MOVD call_tolerated(R9), R1
	LSR  R0, R1, R1
	TBNZ $0, R1, next

failed:
	MOVD R9, failure_call(R11)
	MOVD R0, failure_errno(R11)
	MOVD R10, R9
	B    run
