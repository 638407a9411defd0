package syntax

import (
	"fmt"
	"slices"
	"strings"
)

// The names of placeholders. PortPlaceholder is a prefix, which the name of a port follows. The prefixes SecretPlaceholder
// and AppPlaceholder are declared elsewhere.
const (
	PlaceholderCopy     = "copy.n"
	PlaceholderHostName = "host.name"
	PlaceholderHostAddr = "host.addr"
	PlaceholderStateDir = "state.dir" // the copy's $STATE_DIR
	PortPlaceholder     = "port."
)

// LiteralOpen is the escape sequence for a literal "${" in Go and JSON declarations. HCL's usual escape, $${, works only in
// HCL files.
const LiteralOpen = "${$}{"

// Placeholders returns the names between ${ and } in s, in order: "port.http",
// "copy.n", "host.name", "host.addr", "state.dir" or "app.db.pg". Anything else after ${
// is an error, except in LiteralOpen.
func Placeholders(s string) ([]string, error) {
	var names []string
	_, err := Expand(s, func(name string) (string, error) {
		names = append(names, name)
		return "", nil
	})
	return names, err
}

// Expand replaces each placeholder in s with the text that the callback returns for the placeholder's name. The inserted
// text is not expanded again.
func Expand(s string, value func(name string) (string, error)) (string, error) {
	return ExpandWith(s, CheckPlaceholder, value)
}

// ExpandWith is Expand for another set of placeholders, whose names check accepts.
func ExpandWith(s string, check func(name string) error, lookup func(name string) (string, error)) (string, error) {
	var out strings.Builder
	for {
		head, rest, found := strings.Cut(s, "${")
		out.WriteString(head)
		if !found {
			return out.String(), nil
		}

		if strings.HasPrefix(s[len(head):], LiteralOpen) {
			out.WriteString("${")
			s = s[len(head)+len(LiteralOpen):]
			continue
		}

		name, tail, closed := strings.Cut(rest, "}")
		if !closed {
			return "", fmt.Errorf("the placeholder %s has no closing }", Quote("${"+rest))
		}
		if err := check(name); err != nil {
			return "", err
		}

		v, err := lookup(name)
		if err != nil {
			return "", fmt.Errorf("fill ${%s}: %w", name, err)
		}
		out.WriteString(v)
		s = tail
	}
}

// CheckPlaceholder returns an error unless ${name} is a valid placeholder.
func CheckPlaceholder(name string) error {
	switch name {
	case PlaceholderCopy, PlaceholderHostName, PlaceholderHostAddr, PlaceholderStateDir, PlaceholderFilesDir:
		return nil
	}
	if port, ok := strings.CutPrefix(name, PortPlaceholder); ok && CheckName(port) == nil {
		return nil
	}
	if secret, ok := strings.CutPrefix(name, SecretPlaceholder); ok && CheckQualifiedName(secret) == nil {
		return nil
	}
	if _, ok := ParseSecretValue(name); ok {
		return nil
	}
	if _, _, ok := ParseReference(name); ok {
		return nil
	}

	if strings.HasPrefix(name, AppPlaceholder) {
		return fmt.Errorf("unknown placeholder %s: write ${app.NAME.PORT} with the names of an app and of its port, "+
			"or ${app.NAME.PORT.host} or ${app.NAME.PORT.port}", Quote("${"+name+"}"))
	}
	if name == "STATE_DIR" {
		return fmt.Errorf("unknown placeholder %s: write ${state.dir}", Quote("${"+name+"}"))
	}
	return fmt.Errorf("unknown placeholder %s: %s", Quote("${"+name+"}"), placeholderHelp)
}

// placeholderHelp is the hint for an unknown placeholder. It lists the valid ones, and shows how to expand environment
// variables, since a command runs without a shell.
const placeholderHelp = `there are ${port.NAME}, ${app.NAME.PORT}, ${secret.NAME}, ${copy.n}, ${host.name}, ${host.addr}, ${files.dir} and ${state.dir}; ` +
	`other variables are for a shell to fill in: ["sh", "-c", "exec PROGRAM $NAME"]; a literal ${ is $${ in HCL, ${$}{ in JSON`

// PortEnv is the environment variable that carries the port of that name.
func PortEnv(port string) string {
	return "PORT_" + strings.ToUpper(strings.ReplaceAll(port, "-", "_"))
}

// The placeholders in the body of a Notify.
const (
	PlaceholderNotifyText  = "notify.text"  // the whole message
	PlaceholderNotifyTitle = "notify.title" // the first line of the message
	PlaceholderNotifyState = "notify.state" // critical, warning, resolved, test or alive
	PlaceholderNotifyMesh  = "notify.mesh"
)

// CheckNotifyPlaceholder returns an error unless ${name} is a valid placeholder in Notify.Body.
func CheckNotifyPlaceholder(name string) error {
	names := []string{PlaceholderNotifyText, PlaceholderNotifyTitle, PlaceholderNotifyState, PlaceholderNotifyMesh}
	if slices.Contains(names, name) {
		return nil
	}
	return fmt.Errorf("unknown placeholder %s: the body of a notify has ${%s}", Quote("${"+name+"}"), strings.Join(names, "}, ${"))
}

// The placeholders in the body of a webhook, besides PlaceholderHostName.
const (
	PlaceholderReflexName   = "reflex.name"
	PlaceholderReflexTarget = "reflex.target" // the target that the reflex fired for, such as "copy:web/2" or "host"
	PlaceholderReflexFacts  = "reflex.facts"  // the values that the condition read
	PlaceholderReflexResult = "reflex.result" // the result of the action before the webhook: "ok", or its error
)

// CheckBodyPlaceholder returns an error unless ${name} is a valid placeholder in the body of a reflex's webhook action.
func CheckBodyPlaceholder(name string) error {
	names := []string{PlaceholderHostName, PlaceholderReflexName, PlaceholderReflexTarget, PlaceholderReflexFacts, PlaceholderReflexResult}
	if slices.Contains(names, name) {
		return nil
	}
	return fmt.Errorf("unknown placeholder %s: the body of a webhook has ${%s}", Quote("${"+name+"}"), strings.Join(names, "}, ${"))
}
