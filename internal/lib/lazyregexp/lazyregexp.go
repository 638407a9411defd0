// Package lazyregexp compiles regular expressions at their first use.
//
// The agent, its helper processes and all commands are one program. Each of them would otherwise compile the
// expressions of all packages at its start, and keep them in memory.
package lazyregexp

import (
	"regexp"
	"sync"
)

// New returns a function that compiles expr once, and returns the result. That function panics if expr is invalid.
func New(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}
