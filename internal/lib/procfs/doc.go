// Package procfs reads the kernel's text files. It has parsers that do not allocate, and
// File, which reads one file repeatedly.
//
// The parsers are pure and safe for concurrent use. Unexpected input yields an error or
// an absent value, never a panic or an invented value.
package procfs
