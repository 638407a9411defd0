//go:build linux

package spawn

import (
	"cmp"
	"fmt"
	"reflect"
	"runtime"
	"syscall"
	"unsafe"
)

// call is one system call. The assembly code depends on its memory layout.
type call struct {
	trap      uintptr
	args      [6]uintptr
	tolerated uint64 // bit mask of ignored errors: if bit n is set, errno n does not stop the script
}

// Script is a list of system calls. The zero value is empty. It can be run and started any number
// of times, but not changed meanwhile.
type Script struct {
	calls        []call
	descriptions []string // a description of each call, for error messages
	keep         []any    // keeps the memory that the calls' arguments point to alive
	err          error    // the first error in converting an argument
}

// Error describes a failed system call of a Script.
type Error struct {
	Step  string
	Errno syscall.Errno
}

func (e *Error) Error() string { return e.Step + ": " + e.Errno.Error() }

func (e *Error) Unwrap() error { return e.Errno }

// CStrings is a list of C strings that ends with a null pointer, as execve(2) takes it.
type CStrings []*byte

// Add appends a system call. An argument is an integer, a string, an array of C strings, a pointer or a slice. The
// description identifies the call in error messages.
func (s *Script) Add(description string, trap uintptr, args ...any) *Script {
	c := call{trap: trap}
	for i, arg := range args {
		c.args[i] = s.toSyscallArg(description, arg)
	}
	s.calls, s.descriptions = append(s.calls, c), append(s.descriptions, description)
	return s
}

// Tolerate lets the script go on if the last call fails with one of errnos, which must be below 64.
func (s *Script) Tolerate(errnos ...syscall.Errno) {
	for _, errno := range errnos {
		s.calls[len(s.calls)-1].tolerated |= 1 << errno
	}
}

// Append appends the calls of another script.
func (s *Script) Append(other *Script) {
	s.calls, s.descriptions = append(s.calls, other.calls...), append(s.descriptions, other.descriptions...)
	s.keep, s.err = append(s.keep, other), cmp.Or(s.err, other.err)
}

// ToCStrings converts Go strings to an array of C strings, such as the argv of execve(2), for use as an argument to Add. If a
// string contains a zero byte, the script later fails to run, with the description in its error message.
func (s *Script) ToCStrings(description string, list []string) CStrings {
	out, err := syscall.SlicePtrFromStrings(list)
	s.recordArgError(description, err)
	return out
}

func (s *Script) recordArgError(description string, err error) {
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("%s: a text has a zero byte: %w", description, err)
	}
}

// toSyscallArg converts an argument to a machine word. It stores a pointer in s.keep, which also makes the pointed-to memory
// escape to the heap, where its address never changes.
func (s *Script) toSyscallArg(description string, arg any) uintptr {
	if text, ok := arg.(string); ok {
		p, err := syscall.BytePtrFromString(text)
		s.recordArgError(description, err)
		arg = p
	}
	switch v := reflect.ValueOf(arg); {
	case v.CanInt():
		return uintptr(v.Int())
	case v.CanUint():
		return uintptr(v.Uint())
	default:
		s.keep = append(s.keep, arg)
		return uintptr(v.UnsafePointer())
	}
}

// Run runs the script on the calling thread.
func (s *Script) Run() error {
	defer runtime.KeepAlive(s)
	for i := 0; i < len(s.calls) && s.err == nil; i++ {
		c := s.calls[i]
		_, _, errno := syscall.Syscall6(c.trap, c.args[0], c.args[1], c.args[2], c.args[3], c.args[4], c.args[5])
		if errno != 0 && c.tolerated&(1<<errno) == 0 {
			return &Error{s.descriptions[i], errno}
		}
	}
	return s.err
}

// failure is the memory in which a child records its failed system call. The assembly code depends on its layout.
type failure struct {
	call  uintptr // address of the call that failed; 0 if none did
	errno uintptr
}

func (s *Script) errorOf(f *failure) error {
	if f.call == 0 {
		return nil
	}
	i := (f.call - uintptr(unsafe.Pointer(&s.calls[0]))) / unsafe.Sizeof(call{})
	return &Error{s.descriptions[min(i, uintptr(len(s.descriptions)-1))], syscall.Errno(f.errno)}
}
