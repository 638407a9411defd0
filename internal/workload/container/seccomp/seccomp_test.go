//go:build linux

package seccomp

import (
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	profiles "github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

var update = flag.Bool("update", false, "write numbers.txt")

// TestSyscallNumbersAreCurrent compares numbers.txt with the tables of package unix, for the calls that the profile names.
func TestSyscallNumbersAreCurrent(t *testing.T) {
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "golang.org/x/sys").Output()
	if err != nil {
		t.Fatal(err)
	}
	tables := []map[string]string{{}, {}, {}, {"breakpoint": "983041", "cacheflush": "983042", "set_tls": "983045", "sync_file_range2": "341"}}
	for i, arch := range []string{"amd64", "386", "arm64", "arm"} {
		source, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "unix", "zsysnum_linux_"+arch+".go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`SYS_(\w+) += (\d+)`).FindAllStringSubmatch(string(source), -1) {
			tables[i][strings.ToLower(m[1])] = m[2]
		}
	}
	lines, unknown := map[string]bool{}, map[string]bool{}
	for _, r := range profiles.DefaultProfile().Syscalls {
		for _, name := range r.Names {
			line := name
			for _, table := range tables {
				if n, ok := table[name]; ok {
					line += " " + n
				} else {
					line += " -"
				}
			}
			if strings.HasSuffix(line, " - - - -") {
				unknown[name] = true
			} else {
				lines[line+"\n"] = true
			}
		}
	}
	const others = "[riscv_flush_icache riscv_hwprobe s390_pci_mmio_read s390_pci_mmio_write s390_runtime_instr swapcontext]"
	if got := fmt.Sprint(slices.Sorted(maps.Keys(unknown))); got != others {
		t.Errorf("calls without a number: %s, want only those of other machines", got)
	}
	want := strings.Join(slices.Sorted(maps.Keys(lines)), "")
	if *update {
		if err := os.WriteFile("numbers.txt", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if syscallTable != want {
		t.Error("numbers.txt is out of date: run this test with -update")
	}
}

// machine runs a filter in the virtual machine of package bpf, which loads words as big-endian.
func machine(t *testing.T, arch string, caps []string) func(audit, number, arg uint32) uint32 {
	filter, err := Filter(arch, caps)
	if err != nil {
		t.Fatal(err)
	}
	var code []bpf.Instruction
	for _, f := range filter {
		code = append(code, bpf.RawInstruction{Op: f.Code, Jt: f.Jt, Jf: f.Jf, K: f.K}.Disassemble())
	}
	vm, err := bpf.NewVM(code)
	if err != nil {
		t.Fatal(err)
	}
	return func(audit, number, arg uint32) uint32 {
		var data [64]byte
		binary.BigEndian.PutUint32(data[0:], number)
		binary.BigEndian.PutUint32(data[4:], audit)
		binary.BigEndian.PutUint32(data[16:], arg)
		verdict, err := vm.Run(data[:])
		if err != nil {
			t.Fatal(err)
		}
		return uint32(verdict)
	}
}

const (
	allowed = unix.SECCOMP_RET_ALLOW
	eperm   = unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)
	enosys  = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)
)

// judge interprets the rules for one call.
func judge(rules []specs.LinuxSyscall, arg uint32) uint32 {
	for _, r := range rules {
		if len(r.Args) > 0 {
			a, v := r.Args[0], uint64(arg)
			if !(a.Op == specs.OpEqualTo && v == a.Value || a.Op == specs.OpLessThan && v < a.Value || a.Op == specs.OpMaskedEqual && v&a.Value == a.ValueTwo) {
				continue
			}
		}
		if r.Action == specs.ActAllow {
			return allowed
		}
		return unix.SECCOMP_RET_ERRNO | uint32(*r.ErrnoRet)
	}
	return eperm
}

// TestFilterFollowsTheProfile runs each call of the four conventions. For this machine, Docker's own
// code chooses the rules.
func TestFilterFollowsTheProfile(t *testing.T) {
	args := []uint32{unix.CLONE_NEWUSER, unix.CLONE_NEWNS, unix.CLONE_VM | unix.CLONE_THREAD, 0x20000, 0x20008, 0x40000, 1<<32 - 1}
	for n := range uint32(48) {
		args = append(args, n)
	}
	for _, caps := range [][]string{
		nil, {"CAP_SYS_CHROOT"}, {"CAP_SYS_ADMIN"}, {"CAP_SYS_PTRACE", "CAP_SYS_TIME", "CAP_SYS_NICE", "CAP_BPF", "CAP_DAC_READ_SEARCH"},
	} {
		for _, arch := range []string{"amd64", "arm64"} {
			var rules []specs.LinuxSyscall
			for _, r := range profiles.DefaultProfile().Syscalls {
				if ruleApplies(r, arch, caps) {
					rules = append(rules, r.LinuxSyscall)
				}
			}
			if arch == runtime.GOARCH {
				docker, err := profiles.GetDefaultProfile(&specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: caps}}})
				if err != nil || *docker.DefaultErrnoRet != uint(unix.EPERM) {
					t.Fatal(docker, err)
				}
				rules = docker.Syscalls
			}
			run := machine(t, arch, caps)
			for _, c := range syscallABIs(arch) {
				calls, byNumber, newest := c.syscallNumbers(), map[uint32][]specs.LinuxSyscall{}, uint32(0)
				for _, r := range rules {
					for _, name := range r.Names {
						if n, ok := calls[name]; ok {
							if byNumber[n] = append(byNumber[n], r); n < 1000 {
								newest = max(newest, n)
							}
						}
					}
				}
				for i := range uint32(610) {
					n, tried := i, args[:1]
					if i >= 600 {
						n = privateCalls + i - 600
					}
					if len(byNumber[n]) > 0 && len(byNumber[n][0].Args) > 0 {
						tried = args
					}
					for _, arg := range tried {
						want := judge(byNumber[n], arg)
						if n > newest && byNumber[n] == nil {
							want = enosys
						}
						if got := run(c.auditArch, n, arg); got != want {
							t.Fatalf("%s %#x with %v: call %d(%#x) gets %#x, want %#x", arch, c.auditArch, caps, n, arg, got, want)
						}
					}
				}
			}
		}
	}
}

// TestKnownSyscallsHaveTheKernelsNumbers has numbers from the kernel's tables, not from numbers.txt.
func TestKnownSyscallsHaveTheKernelsNumbers(t *testing.T) {
	amd64, arm64 := machine(t, "amd64", nil), machine(t, "arm64", nil)
	for name, c := range map[string]struct{ got, want uint32 }{
		"amd64 read": {amd64(unix.AUDIT_ARCH_X86_64, 0, 0), allowed}, "amd64 unshare": {amd64(unix.AUDIT_ARCH_X86_64, 272, 0), eperm},
		"amd64 clone3": {amd64(unix.AUDIT_ARCH_X86_64, 435, 0), enosys}, "x32 read": {amd64(unix.AUDIT_ARCH_X86_64, 1<<30, 0), enosys},
		"386 _llseek": {amd64(unix.AUDIT_ARCH_I386, 140, 0), allowed}, "386 mount": {amd64(unix.AUDIT_ARCH_I386, 21, 0), eperm},
		"arm64 fstatat": {arm64(unix.AUDIT_ARCH_AARCH64, 79, 0), allowed}, "arm64 keyctl": {arm64(unix.AUDIT_ARCH_AARCH64, 219, 0), eperm},
		"arm set_tls": {arm64(unix.AUDIT_ARCH_ARM, 0xf0005, 0), allowed}, "arm mount": {arm64(unix.AUDIT_ARCH_ARM, 21, 0), eperm},
		"another machine": {arm64(unix.AUDIT_ARCH_X86_64, 0, 0), enosys},
	} {
		if c.got != c.want {
			t.Errorf("%s gets %#x, want %#x", name, c.got, c.want)
		}
	}
}
