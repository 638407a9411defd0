package syntax

import (
	"cmp"
	"strconv"
	"strings"
)

// AppPlaceholder is the prefix of a reference to an app: ${app.NAME.PORT} is the service address of that app's port as
// HOST:PORT. ${app.NAME.PORT.host} and ${app.NAME.PORT.port} are its two parts. ${app.NAME.0.PORT} is the address of
// copy 0; see Port.Peers.
const AppPlaceholder = "app."

// The parts of a service address that a reference can select.
const (
	PartHost = "host"
	PartPort = "port"
)

// Reference names a port of an app.
type Reference struct {
	App  string `json:"app"`
	Port string `json:"port"` // name of the port, or "0.pg" for port pg of copy 0; see Split
}

// String returns the placeholder: ${app.db.pg}.
func (r Reference) String() string { return "${" + AppPlaceholder + r.App + "." + r.Port + "}" }

// Compare orders references by app, then by port.
func (r Reference) Compare(o Reference) int {
	return cmp.Or(cmp.Compare(r.App, o.App), cmp.Compare(r.Port, o.Port))
}

// ParseReference reads the name of a placeholder, such as "app.db.pg.host". part is PartHost,
// PartPort or empty. ok is false for any other placeholder.
func ParseReference(name string) (ref Reference, part string, ok bool) {
	rest, ok := strings.CutPrefix(name, AppPlaceholder)
	if !ok {
		return Reference{}, "", false
	}

	app, rest, _ := strings.Cut(rest, ".")
	port, part, hasPart := strings.Cut(rest, ".")
	copyPrefix := ""
	// In "app.db.0.pg", 0 is a copy number. In "app.db.0" and "app.db.0.host", it is the name of a port.
	if hasPart && isCopyNumber(port) && part != PartHost && part != PartPort {
		copyPrefix = port + "."
		port, part, hasPart = strings.Cut(part, ".")
	}

	if CheckQualifiedName(app) != nil || CheckName(port) != nil || hasPart && part != PartHost && part != PartPort {
		return Reference{}, "", false
	}
	return Reference{app, copyPrefix + port}, part, true
}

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
