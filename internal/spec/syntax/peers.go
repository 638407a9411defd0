package syntax

import (
	"strconv"
	"strings"
)

// CopySelf stands in place of a copy number in a reference, as in ${app.db.self.pg}. Each copy then gets its own address.
const CopySelf = "self"

// Split splits r.Port into a copy number and a port name. number is CopySelf, decimal, or empty for the app's service
// address.
func (r Reference) Split() (number, port string) {
	if number, port, ok := strings.Cut(r.Port, "."); ok {
		return number, port
	}
	return "", r.Port
}

// For returns the reference as copy n resolves it: the copy number "self" is replaced by n.
func (r Reference) For(n int) Reference {
	if number, port := r.Split(); number == CopySelf {
		r.Port = strconv.Itoa(n) + "." + port
	}
	return r
}

// isCopyNumber reports whether s can name a copy in a reference: a decimal number or CopySelf.
func isCopyNumber(s string) bool {
	n, err := strconv.Atoi(s)
	return s == CopySelf || err == nil && n >= 0 && strconv.Itoa(n) == s
}
