//go:build linux

// Package seccomp compiles Docker's default seccomp profile into a filter for the kernel.
package seccomp

import (
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	profiles "github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// syscallTable has a line for each system call: its name, then its number in each system call ABI, or "-" if the ABI lacks
// it. TestSyscallNumbersAreCurrent generates the file.
//
//go:embed numbers.txt
var syscallTable string

// syscallABI is one system call interface of the kernel, such as x86-64 or i386. There are two per architecture, because a
// 64-bit kernel also runs 32-bit programs.
type syscallABI struct {
	auditArch uint32 // AUDIT_ARCH_* value by which seccomp identifies this system call ABI
	column    int    // column of syscallTable with the system call numbers of this ABI
}

func syscallABIs(arch string) []syscallABI {
	switch arch {
	case "amd64":
		return []syscallABI{{unix.AUDIT_ARCH_X86_64, 0}, {unix.AUDIT_ARCH_I386, 1}}
	case "arm64":
		return []syscallABI{{unix.AUDIT_ARCH_AARCH64, 2}, {unix.AUDIT_ARCH_ARM, 3}}
	}
	return nil
}

func (a syscallABI) syscallNumbers() map[string]uint32 {
	calls := make(map[string]uint32, 512)
	for line := range strings.Lines(syscallTable) {
		fields := strings.Fields(line)
		if n, err := strconv.ParseUint(fields[1+a.column], 10, 32); err == nil {
			calls[fields[0]] = uint32(n)
		}
	}
	return calls
}

// The offsets in struct seccomp_data.
const offsetNumber, offsetArch, offsetArgs = 0, 4, 16

// Filter returns Docker's default seccomp filter for a process. arch is a GOARCH value, and caps names the capabilities that
// the process may have, such as CAP_SYS_ADMIN.
func Filter(arch string, caps []string) ([]unix.SockFilter, error) {
	code, err := compile(arch, caps)
	var raw []bpf.RawInstruction
	if err == nil {
		raw, err = bpf.Assemble(code)
	}
	if err != nil {
		return nil, fmt.Errorf("compile the seccomp profile: %w", err)
	}
	filter := make([]unix.SockFilter, len(raw))
	for i, r := range raw {
		filter[i] = unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K}
	}
	return filter, nil
}

func compile(arch string, caps []string) ([]bpf.Instruction, error) {
	if syscallABIs(arch) == nil {
		return nil, fmt.Errorf("%s is not supported", arch)
	}
	rules := slices.DeleteFunc(profiles.DefaultProfile().Syscalls, func(r *profiles.Syscall) bool { return !ruleApplies(r, arch, caps) })
	code := []bpf.Instruction{bpf.LoadAbsolute{Off: offsetArch, Size: 4}}
	for _, abi := range syscallABIs(arch) {
		spans, err := compileSyscallRanges(rules, abi.syscallNumbers())
		if err != nil {
			return nil, err
		}
		body := append([]bpf.Instruction{bpf.LoadAbsolute{Off: offsetNumber, Size: 4}}, binarySearch(spans)...)
		code = append(code, skipIf(bpf.JumpNotEqual, abi.auditArch, body)...)
	}
	return append(code, failWith(unix.ENOSYS)), nil
}

// ruleApplies reports whether a rule of the profile applies to the architecture and capabilities. It ignores a rule's
// minimum kernel version, which every kernel that runs images meets.
func ruleApplies(r *profiles.Syscall, arch string, caps []string) bool {
	has := func(name string) bool { return slices.Contains(caps, name) }
	if f := r.Excludes; f != nil && (slices.Contains(f.Arches, arch) || slices.ContainsFunc(f.Caps, has)) {
		return false
	}
	f := r.Includes
	return f == nil || (len(f.Arches) == 0 || slices.Contains(f.Arches, arch)) && !slices.ContainsFunc(f.Caps, func(name string) bool { return !has(name) })
}

func failWith(errno unix.Errno) bpf.Instruction {
	return bpf.RetConstant{Val: unix.SECCOMP_RET_ERRNO | uint32(errno)}
}

// callRange is the BPF code for a range of consecutive system call numbers. A range ends where the next range begins.
type callRange struct {
	from uint32
	code []bpf.Instruction
}

// privateCalls is the lowest number of the private system calls of 32-bit ARM, which lie outside its regular table.
const privateCalls = 0xf0000

// compileSyscallRanges returns the filter code for all system call numbers, in ascending ranges. Calls that are newer than the
// profile fail with ENOSYS, because only then does a C library try an older one. Calls of the x32 ABI fail the same way.
func compileSyscallRanges(rules []*profiles.Syscall, calls map[string]uint32) (spans []callRange, err error) {
	tests, verdicts, last := map[uint32][]bpf.Instruction{}, map[uint32]bpf.Instruction{}, uint32(0)
	for _, r := range rules {
		verdict, test, err := compileRule(r)
		if err != nil {
			return nil, err
		}
		for _, name := range r.Names {
			n, ok := calls[name]
			switch {
			case !ok:
			case test == nil:
				verdicts[n] = verdict
			case tests[n] != nil && tests[n][0] != test[0]:
				return nil, fmt.Errorf("the rules for %s test several arguments", name)
			case tests[n] != nil:
				tests[n] = append(tests[n], test[1], verdict)
			default:
				tests[n] = []bpf.Instruction{test[0], test[1], verdict}
			}
			if n < privateCalls {
				last = max(last, n)
			}
		}
	}

	add := func(n uint32, code ...bpf.Instruction) {
		if len(spans) > 0 && spans[len(spans)-1].from == n {
			spans = spans[:len(spans)-1]
		}
		if len(spans) == 0 || !slices.Equal(code, spans[len(spans)-1].code) {
			spans = append(spans, callRange{n, code})
		}
	}

	add(0, failWith(unix.EPERM))
	for n := range tests {
		if verdicts[n] == nil {
			verdicts[n] = failWith(unix.EPERM)
		}
	}
	for _, n := range slices.Sorted(maps.Keys(verdicts)) {
		add(n, append(tests[n], verdicts[n])...)
		if n < last {
			add(n+1, failWith(unix.EPERM))
		} else {
			add(n+1, failWith(unix.ENOSYS))
		}
	}
	return spans, nil
}

// compileRule compiles one rule of the profile to BPF. The verdict is the instruction that allows or fails the system call.
// A rule with a condition on an argument also yields instructions that load the argument and skip the verdict on a mismatch.
// They compare only the low 32 bits, because the kernel ignores the high bits of all arguments that the profile tests.
func compileRule(r *profiles.Syscall) (verdict bpf.Instruction, argCheck []bpf.Instruction, err error) {
	switch {
	case r.Action == specs.ActAllow:
		verdict = bpf.RetConstant{Val: unix.SECCOMP_RET_ALLOW}
	case r.Action == specs.ActErrno && r.ErrnoRet != nil:
		verdict = failWith(unix.Errno(*r.ErrnoRet))
	default:
		return nil, nil, fmt.Errorf("the action %s for %s is not supported", r.Action, r.Names)
	}

	if len(r.Args) == 0 {
		return verdict, nil, nil
	}
	arg := r.Args[0]
	cond, ok := map[specs.LinuxSeccompOperator]bpf.JumpTest{
		specs.OpEqualTo: bpf.JumpEqual, specs.OpLessThan: bpf.JumpLessThan, specs.OpMaskedEqual: bpf.JumpBitsNotSet,
	}[arg.Op]
	if !ok || len(r.Args) > 1 || arg.ValueTwo != 0 || arg.Value>>32 != 0 {
		return nil, nil, fmt.Errorf("the condition for %s is not supported", r.Names)
	}
	return verdict, []bpf.Instruction{
		bpf.LoadAbsolute{Off: offsetArgs + 8*uint32(arg.Index), Size: 4}, bpf.JumpIf{Cond: cond, Val: uint32(arg.Value), SkipFalse: 1},
	}, nil
}

// binarySearch returns BPF code that finds the range of the loaded system call number and runs its code.
func binarySearch(spans []callRange) []bpf.Instruction {
	if len(spans) == 1 {
		return spans[0].code
	}
	mid := len(spans) / 2
	return append(skipIf(bpf.JumpGreaterOrEqual, spans[mid].from, binarySearch(spans[:mid])), binarySearch(spans[mid:])...)
}

// skipIf returns code preceded by a test that skips it. A conditional jump spans at most 255 instructions, so longer
// code needs a second jump.
func skipIf(cond bpf.JumpTest, value uint32, code []bpf.Instruction) []bpf.Instruction {
	if len(code) <= 255 {
		return append([]bpf.Instruction{bpf.JumpIf{Cond: cond, Val: value, SkipTrue: uint8(len(code))}}, code...)
	}
	return append([]bpf.Instruction{bpf.JumpIf{Cond: cond, Val: value, SkipFalse: 1}, bpf.Jump{Skip: uint32(len(code))}}, code...)
}
