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

// call is one system call. The assembly knows its layout.
type call struct {
	trap      uintptr
	args      [6]uintptr
	tolerated uint64 // bit n: the script goes on after errno n
}

// Script is a list of system calls. The zero value is empty. It can be run and started any number
// of times, but not changed meanwhile.
type Script struct {
	calls []call
	steps []string // what each call does, for errors
	keep  []any    // the memory that the calls point to
	err   error    // of an argument
}

// Error is a call of a script that has failed.
type Error struct {
	Step  string
	Errno syscall.Errno
}

func (e *Error) Error() string { return e.Step + ": " + e.Errno.Error() }

func (e *Error) Unwrap() error { return e.Errno }

// Strings is a list of C strings that ends with a null pointer, as execve(2) takes it.
type Strings []*byte

// Add appends a call. An argument is an integer, a string, Strings, a pointer or a slice. step says
// what the call does.
func (s *Script) Add(step string, trap uintptr, args ...any) *Script {
	c := call{trap: trap}
	for i, arg := range args {
		c.args[i] = s.word(step, arg)
	}
	s.calls, s.steps = append(s.calls, c), append(s.steps, step)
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
	s.calls, s.steps = append(s.calls, other.calls...), append(s.steps, other.steps...)
	s.keep, s.err = append(s.keep, other), cmp.Or(s.err, other.err)
}

// Strings converts a list for use as an argument.
func (s *Script) Strings(step string, list []string) Strings {
	out, err := syscall.SlicePtrFromStrings(list)
	s.fail(step, err)
	return out
}

func (s *Script) fail(step string, err error) {
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("%s: a text has a zero byte: %w", step, err)
	}
}

// word converts an argument. Storing it in keep also moves it to the heap, where its address
// never changes.
func (s *Script) word(step string, arg any) uintptr {
	if text, ok := arg.(string); ok {
		p, err := syscall.BytePtrFromString(text)
		s.fail(step, err)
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
			return &Error{s.steps[i], errno}
		}
	}
	return s.err
}

// failure is where a child notes the call that has failed. The assembly knows its layout.
type failure struct {
	call  uintptr // its address; 0: none
	errno uintptr
}

func (s *Script) errorOf(f *failure) error {
	if f.call == 0 {
		return nil
	}
	i := (f.call - uintptr(unsafe.Pointer(&s.calls[0]))) / unsafe.Sizeof(call{})
	return &Error{s.steps[min(i, uintptr(len(s.steps)-1))], syscall.Errno(f.errno)}
}
