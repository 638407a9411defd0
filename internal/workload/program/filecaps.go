package program

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Capabilities is a set of Linux capabilities, with one bit for each number.
type Capabilities uint64

// BindService is the set with only CAP_NET_BIND_SERVICE.
const BindService Capabilities = 1 << 10

// String returns the names, as in "CAP_NET_ADMIN CAP_NET_RAW".
func (c Capabilities) String() string {
	var names []string
	for number, name := range syntax.Capabilities {
		if c&(1<<number) != 0 {
			names = append(names, "CAP_"+name)
		}
	}
	return strings.Join(names, " ")
}

// FileCapabilities is the attribute that setcap(8) gives a program.
type FileCapabilities struct {
	Permitted Capabilities
	// Required is the flag "e". With it, the kernel executes the program only if the bounding set has all of Permitted.
	Required bool
}

// ReadFileCapabilities returns the file capabilities of a program, or of the interpreter of a script. It returns none if
// they cannot be read.
func ReadFileCapabilities(path string) FileCapabilities {
	if interpreter := interpreterOf(path); interpreter != "" {
		path = interpreter
	}

	// Revision 2 has five words: flags, then permitted and inheritable for the low and the high capabilities. Revision 3 is
	// longer, and holds only in another user namespace.
	var attr [20]byte
	if n, err := unix.Getxattr(path, "security.capability", attr[:]); err != nil || n != len(attr) {
		return FileCapabilities{}
	}
	word := func(i int) Capabilities { return Capabilities(binary.LittleEndian.Uint32(attr[4*i:])) }
	return FileCapabilities{Permitted: word(1) | word(3)<<32, Required: word(0)&1 != 0}
}

// interpreterOf returns the program in the line #! of a script, or "".
func interpreterOf(path string) string {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, textfile.ScriptHead)) // an unreadable file is no script
	line, _, _ := strings.Cut(string(head), "\n")
	line, isScript := strings.CutPrefix(line, "#!")
	if words := strings.Fields(line); isScript && len(words) > 0 {
		return words[0]
	}
	return ""
}

// AllowFileCapabilities returns the file capabilities that the programs of a command may gain. They are those of run.before
// and of the program itself, if spec names a user of the host. A private user gains none, so a program that requires
// some is an error. The result is empty if the copy has the capabilities anyway, as root or for a low port.
func AllowFileCapabilities(spec workload.Spec, argv []string, copyDir string) (allowed Capabilities, _ error) {
	if spec.User == "root" || spec.User == "0" {
		return 0, nil
	}
	for _, name := range workload.ProgramsOf(argv) {
		path, err := FindExecutable(spec, name, copyDir)
		if err != nil {
			continue // run.before may create the program
		}
		switch file := ReadFileCapabilities(spec.ToHostPath(path)); {
		case file.Permitted == 0, file.Permitted == BindService && spec.Settings.LowPorts:
		case spec.User != "":
			allowed |= file.Permitted
		case file.Required:
			return 0, &workload.StartError{ID: spec.ID, Err: fmt.Errorf("%s %s", path, file.DescribeRefusal())}
		}
	}
	return allowed, nil
}

// DescribeRefusal says why a private user cannot start a program with these capabilities, and what to do.
func (f FileCapabilities) DescribeRefusal() string {
	remedy := "set run.user to a user of the host"
	if f.Permitted == BindService {
		remedy = "declare its static port below 1024, or " + remedy
	}
	return fmt.Sprintf("has the file capability %v, which a private user cannot get; %s", f.Permitted, remedy)
}

// ExplainBoundingSet explains the failed exec of a program that requires file capabilities. It returns nil for other programs.
func ExplainBoundingSet(path string) error {
	file := ReadFileCapabilities(path)
	if !file.Required || file.Permitted == 0 {
		return nil
	}
	return fmt.Errorf("%s cannot be executed: it has the file capability %v; check that the copy's user may execute it, "+
		"and that the capability bounding sets of the app and the agent allow that", path, file.Permitted)
}
