package firewall

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The variants of iptables. A host may use both at once.
const (
	variantNFT    = "nft"
	variantLegacy = "legacy"
)

// iptables is one variant of iptables, with the table that it had when it was read.
type iptables struct {
	program string
	filter
}

// readIPTables reads the table "filter" of one iptables variant. It returns exec.ErrNotFound if the variant's programs are
// not installed.
func readIPTables(ctx context.Context, variant string) (iptables, error) {
	t := iptables{program: "iptables-" + variant}
	if _, err := findProgram(t.program + "-save"); err != nil { // some distributions ship only one variant, named just "iptables"
		t.program = "iptables"
		if version, err := runProgram(ctx, "", "", t.program, "-V"); err != nil || strings.Contains(version, "nf_tables") != (variant == variantNFT) {
			return t, fmt.Errorf("iptables-%s: %w", variant, exec.ErrNotFound)
		}
	}
	saved, err := runProgram(ctx, "", "", t.program+"-save", "-t", "filter")
	t.filter = parseFilter(saved)
	return t, err
}

// applyLines runs lines through iptables-restore, in one transaction.
func (i iptables) applyLines(ctx context.Context, lines []string) error {
	_, err := runProgram(ctx, "", "*filter\n"+strings.Join(lines, "\n")+"\nCOMMIT\n", i.program+"-restore", "--noflush", "--wait")
	return err
}

// findProgram looks for a program in PATH and in the sbin directories, which the PATH of an agent that was started by hand
// may lack.
func findProgram(program string) (path string, err error) {
	for _, dir := range []string{"", "/usr/sbin/", "/sbin/"} {
		if path, err = exec.LookPath(dir + program); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s: %w", program, exec.ErrNotFound)
}

// runProgram runs a program and returns its output. If root is not empty, the program runs in a chroot there.
func runProgram(ctx context.Context, root, stdin, program string, args ...string) (string, error) {
	path, err := findProgram(program)
	if err != nil {
		return "", err
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin, cmd.Stderr, cmd.Dir, cmd.SysProcAttr = strings.NewReader(stdin), &stderr, "/", &syscall.SysProcAttr{Chroot: root}
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return string(out), nil
}

// hasLegacyTable reports whether the kernel has the legacy iptables table "filter". It checks /proc, because reading the
// table would create it.
func hasLegacyTable() bool {
	tables, _ := os.ReadFile("/proc/thread-self/net/ip_tables_names")
	return slices.Contains(strings.Fields(string(tables)), "filter")
}

// HashLegacyIPTablesRules returns a number that changes with the rules of legacy iptables, whose changes the
// kernel does not announce. It starts no program.
func HashLegacyIPTablesRules() uint64 {
	const (
		getInfo, infoSize, sizeInInfo          = 64, 84, 80 // IPT_SO_GET_INFO, struct ipt_getinfo
		getEntries, sizeInEntries, entriesFrom = 65, 32, 40 // IPT_SO_GET_ENTRIES, struct ipt_get_entries
		nextInEntry, countersInEntry, entry    = 90, 96, 112
	)

	if !hasLegacyTable() {
		return 0
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(fd)
	get := func(option uintptr, buf []byte) bool {
		copy(buf, "filter")
		size := uint32(len(buf))
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_IP, option, uintptr(unsafe.Pointer(&buf[0])), uintptr(unsafe.Pointer(&size)), 0)
		return errno == 0
	}

	info := make([]byte, infoSize)
	if !get(getInfo, info) {
		return 0
	}
	table := make([]byte, entriesFrom+binary.NativeEndian.Uint32(info[sizeInInfo:]))
	copy(table[sizeInEntries:], info[sizeInInfo:])
	if !get(getEntries, table) {
		return 0
	}

	// Leave out the packet counters, which change without any change of the rules.
	for rest := table[entriesFrom:]; len(rest) >= entry; {
		clear(rest[countersInEntry:entry])
		rest = rest[min(len(rest), max(entry, int(binary.NativeEndian.Uint16(rest[nextInEntry:])))):]
	}

	sum := fnv.New64a()
	sum.Write(table)
	return sum.Sum64()
}
