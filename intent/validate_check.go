package intent

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

var checkTypes = []string{
	string(CheckHTTP), string(CheckTCP), string(CheckExec), string(CheckProcess), string(CheckSmoke),
}

func (c Check) check(f field, a App) {
	if !slices.Contains(checkTypes, string(c.Type)) {
		f.at("type").fail("%s is not a check: %s", syntax.Quote(string(c.Type)), syntax.AllowedValuesHint(string(c.Type), checkTypes))
		return
	}

	c.checkProbeTarget(f, a)
	c.checkRequest(f, a.Ports)
	if c.Selects != "" {
		c.checkSelectedPort(f, a)
	}

	f.at("timeout").checkDuration(c.Timeout)
	if c.Type == CheckSmoke {
		c.checkSmoke(f)
		return
	}
	f.at("every").checkDuration(c.Every)
	f.at("grace").checkDuration(c.Grace)
	f.at("failures").checkRange(c.Failures, 1, 1000)
}

// checkProbeTarget validates the path, port and command of a check. Each type of check accepts only its own fields.
func (c Check) checkProbeTarget(f field, a App) {
	onPort := c.Type == CheckHTTP || c.Type == CheckTCP
	runs := c.Type == CheckExec || c.Type == CheckSmoke

	if c.Type == CheckHTTP {
		p := f.at("path")
		p.checkTemplate(c.Path, a.Ports)
		if !strings.HasPrefix(c.Path, "/") || strings.ContainsFunc(c.Path, isInvalidPathRune) || len(c.Path) > syntax.MaxText {
			p.fail("%s is not the path of a request; it begins with / and has no space", syntax.Quote(c.Path))
		}
	} else if c.Path != "" {
		f.at("path").fail("a path is for http checks, not %s", c.Type)
	}

	port := f.at("port")
	_, known := a.Ports[c.Port]
	switch {
	case !onPort && c.Port != "":
		port.fail("a port is for http and tcp checks, not %s", c.Type)
	case !onPort, len(a.Ports) == 0 && a.Run.unresolvedImage(): // the image may expose a port once it is resolved
	case len(a.Ports) == 0:
		port.fail("the check needs a port, but the app declares none; add port \"http\" {}")
	case c.Port == "":
		port.fail("the app has %d ports; name the one to check", len(a.Ports))
	case !known:
		port.fail("%s is not a port of the app: %s", syntax.Quote(c.Port), syntax.AllowedValuesHint(c.Port, sortedKeys(a.Ports)))
	case a.Ports[c.Port].Of != "":
		port.fail("no copy listens on port %s; check %s", syntax.Quote(c.Port), syntax.Quote(a.Ports[c.Port].Of))
	case !a.Ports[c.Port].TCP():
		port.fail("port %s is UDP, and a %s check needs TCP; use an exec check", syntax.Quote(c.Port), c.Type)
	}

	if runs {
		checkCommand(f.at("command"), c.Command, a.Run.hasPackageOrImage(), a.Ports)
	} else if len(c.Command) > 0 {
		f.at("command").fail("a command is for exec and smoke checks, not %s", c.Type)
	}
}

func isInvalidPathRune(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }

// checkSmoke refuses the fields that apply only to repeated checks.
func (c Check) checkSmoke(f field) {
	refuseIfSet := func(isSet bool, name string) {
		if isSet {
			f.at(name).fail("a smoke check runs once after a rollout and has no %s", name)
		}
	}
	refuseIfSet(c.Every != 0, "every")
	refuseIfSet(c.Grace != 0, "grace")
	refuseIfSet(c.Failures != 0, "failures")
	refuseIfSet(c.Live != nil, "live")
}

// checkText validates a string of one line, without placeholders and of at most maxBytes.
func (f field) checkText(s string, maxBytes int) {
	switch {
	case len(s) > maxBytes:
		f.fail("%d bytes; at most %d are allowed", len(s), maxBytes)
	case !utf8.ValidString(s):
		f.fail("%s is not UTF-8", syntax.Quote(s))
	case strings.ContainsFunc(s, unicode.IsControl):
		f.fail("%s has a control character in it", syntax.Quote(s))
	case strings.Contains(s, syntax.LiteralOpen):
		f.fail("a literal ${ stands only in the commands, env and checks of apps; write $NAME, or use a script")
	case strings.Contains(s, "${"):
		f.fail("%s: placeholders stand in commands, env and checks only", syntax.Quote(s))
	}
}

// checkCommandWord validates a word of a command of a reflex or a sense. It may be a script of several lines, with
// syntax.LiteralOpen for the shell's "${".
func (f field) checkCommandWord(s string) {
	f.checkText(strings.NewReplacer(syntax.LiteralOpen, "   ", "\n", " ", "\t", " ").Replace(s), syntax.MaxText)
}

// checkTemplate validates a string that may hold placeholders. Control characters are allowed, except NUL, which no
// program could receive.
func (f field) checkTemplate(s string, ports map[string]Port) { f.checkTemplateUpTo(s, MaxWord, ports) }

func (f field) checkTemplateUpTo(s string, maxBytes int, ports map[string]Port) {
	switch {
	case len(s) > maxBytes:
		f.fail("%d bytes; at most %d are allowed", len(s), maxBytes)
		return
	case !utf8.ValidString(s) || strings.ContainsRune(s, 0):
		f.fail("%s is not UTF-8 without NUL", syntax.Quote(s))
		return
	}

	names, err := syntax.Placeholders(s)
	f.failIf(err)
	for _, name := range names {
		port, isPort := strings.CutPrefix(name, syntax.PortPlaceholder)
		if p, known := ports[port]; isPort && !known {
			f.fail("${%s}: the app declares no such port; add port %q {}", name, port)
		} else if isPort && p.Of != "" {
			f.fail("${%s}: no copy listens on that port; use the port %s", name, syntax.Quote(p.Of))
		}
	}
}

func (f field) checkExpression(s string) {
	switch {
	case strings.TrimSpace(s) == "":
		f.fail("an expression is required")
	case len(s) > MaxExpression:
		f.fail("%d bytes; an expression has at most %d", len(s), MaxExpression)
	case !utf8.ValidString(s):
		f.fail("%s is not UTF-8", syntax.Quote(s))
	}
}

func (f field) checkOneOf(s string, allowed ...string) {
	if !slices.Contains(allowed, s) {
		f.fail("%s is not known: %s", syntax.Quote(s), syntax.AllowedValuesHint(s, allowed))
	}
}

func (f field) checkDuration(d Duration) {
	if d < 0 || d > MaxSpan {
		f.fail("%v is not between 0 and %v", d, MaxSpan)
	}
}

func (f field) checkRange(n, least, most int) {
	if n < least || n > most {
		f.fail("%d is not between %d and %d", n, least, most)
	}
}
