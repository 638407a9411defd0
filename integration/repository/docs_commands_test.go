package repository_test

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// agentKeys are the keys of the agent's configuration that users were promised.
var agentKeys = []string{
	"name", "data_dir", "socket", "bind", "advertise", "init", "seeds", "token_file", "labels", "voter", "ports",
	"port_range", "nats", "nats_ca", "nats_creds", "nats_stream", "nats_stream_age", "nats_stream_size", "http", "driver", "services", "dns", "firewall",
	"allow_host_blocks", "allow_run", "allow_reboot", "allow_upgrade", "reflex_addresses",
	"reflex_units", "local_repairs", "host_paths", "artifact_cache", "artifact_rate",
}

// entries returns the names in the first column of all tables, on any page, whose header begins
// with the cells first and second.
func entries(t *testing.T, first, second string) (out []string) {
	t.Helper()
	for _, page := range pages(t) {
		var head []string // of the table that the line belongs to
		for line := range strings.Lines(text(t, page)) {
			cells := split(line)
			switch {
			case cells == nil:
				head = nil
			case head == nil:
				head = cells
			case head[0] == first && head[1] == second:
				out = append(out, ticked(cells[0])...)
			}
		}
	}
	return out
}

// split returns the cells of a line of a table, and nil for any other line.
func split(line string) []string {
	line = strings.TrimSpace(line)
	if !strings.HasPrefix(line, "|") || strings.Count(line, "|") < 3 {
		return nil
	}
	cells := strings.Split(line, "|")[1:]
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}

var ticks = regexp.MustCompile("`([^`]+)`")

func ticked(s string) (out []string) {
	for _, m := range ticks.FindAllStringSubmatch(s, -1) {
		out = append(out, m[1])
	}
	return out
}

// program is the binary that the docs describe.
type program struct{ path string }

func build(t *testing.T) program {
	t.Helper()
	return program{tiertest.Program(t, "cmd/ganglion")}
}

func (p program) help(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(p.path, append(command, "--help")...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v --help: %v\n%s", command, err, out)
	}
	return string(out)
}

var (
	listed  = regexp.MustCompile(`(?m)^  ([a-z]+) {2,}`)
	flag    = regexp.MustCompile(`(?m)^ +(?:-[a-zA-Z], )?--([a-z-]+)`)
	aliases = regexp.MustCompile(`Aliases:\n +(.*)`)
)

// groups maps commands to their sub-commands. "" means that the command also runs without one.
var groups = map[string][]string{"mesh": {"", "set"}, "token": {"create", "list", "revoke"}, "artifact": {
	"push", "list", "remove", "prune", "sign", "trust", "distrust", "policy",
}, "image": {"push", "list", "remove"}, "snapshot": {"save", "restore", "inspect"}, "keys": {"", "status", "rotate"},
	"live":   {"list", "show", "replay", "view", "approve", "pause", "resume", "delete"},
	"secret": {"set", "generate", "list", "rollout", "rollback", "delete"},
	"volume": {"list", "restore", "clear"}, "logins": {"", "use"}, "certificate": {"renew"}, "notify": {"test"},
	"backup": {"mesh", "now", "restore", "list", "check", "init", "verify", "files", "cp"},
	"reflex": {"list", "show", "vars", "history", "test", "try", "mute", "unmute", "reset"}}

// commands are those that the help lists, and the sub-commands of groups.
func (p program) commands(t *testing.T) (out []string) {
	t.Helper()
	for _, m := range listed.FindAllStringSubmatch(p.help(t), -1) {
		if groups[m[1]] == nil {
			out = append(out, m[1])
		}
		for _, sub := range groups[m[1]] {
			out = append(out, strings.TrimSpace(m[1]+" "+sub))
		}
	}
	return out
}

func (p program) flags(t *testing.T, command ...string) (out []string) {
	t.Helper()
	for _, m := range flag.FindAllStringSubmatch(p.help(t, command...), -1) {
		if m[1] != "help" && m[1] != "login" && m[1] != "ssh" { // every command has these
			out = append(out, m[1])
		}
	}
	return out
}

// isAlias reports whether name is another name of a command.
func (p program) isAlias(name string) bool {
	out, _ := exec.Command(p.path, name, "--help").Output() // fails for a command that is refused
	m := aliases.FindSubmatch(out)
	return m != nil && slices.Contains(strings.Split(string(m[1]), ", "), name)
}

// commandOf returns the command that a line begins with, without its arguments.
func commandOf(words []string) string {
	if len(words) > 1 && slices.Contains(groups[words[0]], words[1]) {
		return words[0] + " " + words[1]
	}
	return words[0]
}

// TestDocsMatchTheCommandsAndConfigKeys compares the pages with the binary. Tables that begin with the columns
// "key" and "default" must list every key of the agent's configuration.
func TestDocsMatchTheCommandsAndConfigKeys(t *testing.T) {
	bin := build(t)
	t.Run("keys", func(t *testing.T) { bin.checkKeys(t) })
	t.Run("shown", func(t *testing.T) { bin.checkShown(t, bin.commands(t)) })
}

func (p program) checkKeys(t *testing.T) {
	var flags []string
	for _, f := range p.flags(t, "agent") {
		if f != "config" {
			flags = append(flags, strings.ReplaceAll(f, "-", "_"))
		}
	}
	same(t, "configuration keys", flags, agentKeys)
	same(t, "configuration keys in tables", entries(t, "key", "default"), agentKeys)
}

// typed finds commands as users type them: as code in a sentence, in indented lines and
// behind a prompt. In blocks of "sh" they begin the line.
var (
	typed  = regexp.MustCompile("(?m)(?:`|^    |^  |^\\$ )(?:\\./|sudo )?ganglion ([a-z][^`\n]*)")
	script = regexp.MustCompile(`(?m)^(?:sudo )?ganglion ([a-z].*)`)
)

// checkShown checks that every command on a page exists and has the flags shown.
func (p program) checkShown(t *testing.T, commands []string) {
	flags := map[string][]string{}
	for _, page := range pages(t) {
		if page == "CHANGELOG.md" {
			continue // is about other versions too
		}
		lines := typed.FindAllStringSubmatch(text(t, page), -1)
		for _, f := range fenced(t, page, "sh") {
			lines = append(lines, script.FindAllStringSubmatch(f.body, -1)...)
		}
		for _, m := range lines {
			words := strings.Fields(m[1])
			name := commandOf(words)
			if !slices.Contains(commands, name) && groups[name] == nil && !p.isAlias(name) {
				if !strings.HasSuffix(m[1], "is not in this version yet") {
					t.Errorf("%s: there is no command %q", page, name)
				}
				continue
			}
			if flags[name] == nil {
				flags[name] = append(p.flags(t, strings.Fields(name)...), "help", "json", "login", "ssh")
			}
			for _, f := range flagsOf(words) {
				if !slices.Contains(flags[name], f) {
					t.Errorf("%s: %s has no flag --%s", page, name, f)
				}
			}
		}
	}
}

// flagsOf returns the long flags of a command line, up to a comment, another command,
// or the command that exec runs.
func flagsOf(words []string) (out []string) {
	for _, w := range words {
		if w == "--" || strings.ContainsAny(w[:1], "#|;&>") {
			break
		}
		if f, ok := strings.CutPrefix(strings.Trim(w, "[](),.;:…"), "--"); ok && f != "" {
			f, _, _ = strings.Cut(f, "=")
			out = append(out, f)
		}
	}
	return out
}

var (
	route   = regexp.MustCompile(`HandleFunc\("([A-Z]+ /v1/[^"]+)"`)
	request = regexp.MustCompile(`(?:\b(GET|HEAD|POST|PUT|DELETE) )?(/v1/[a-z0-9{}/_-]+)`)
)

// TestDocsListExactlyTheAPIRoutes checks that the pages document every route of the API, and no other.
func TestDocsListExactlyTheAPIRoutes(t *testing.T) {
	var served, found []string
	for _, m := range route.FindAllStringSubmatch(text(t, "agent/internal/server/routes.go"), -1) {
		served = append(served, m[1])
	}
	if len(served) < 20 {
		t.Fatalf("routes of the agent: %v", served)
	}
	for _, page := range pages(t) {
		if page == "CHANGELOG.md" {
			continue
		}
		for _, m := range request.FindAllStringSubmatch(text(t, page), -1) {
			found = append(found, m[0])
			if !slices.ContainsFunc(served, func(s string) bool { return serves(s, m[1], m[2]) }) {
				t.Errorf("%s: the API has no route %s", page, m[0])
			}
		}
	}
	for _, s := range served {
		if !slices.Contains(found, s) {
			t.Errorf("%s stands on no page", s)
		}
	}
}

// serves reports whether a route matches a request. A path that ends with "/" is a prefix, and
// an empty method matches any.
func serves(route, method, path string) bool {
	verb, pattern, _ := strings.Cut(route, " ")
	if method != "" && method != verb && (method != "HEAD" || verb != "GET") {
		return false
	}
	begin, isPrefix := strings.CutSuffix(path, "/")
	have, want := strings.Split(pattern, "/"), strings.Split(begin, "/")
	if len(want) > len(have) || len(want) < len(have) && !isPrefix {
		return false
	}
	for i, part := range want {
		if have[i] != part && !strings.HasPrefix(have[i], "{") {
			return false
		}
	}
	return true
}

func same(t *testing.T, what string, told, are []string) {
	t.Helper()
	for _, s := range told {
		if !slices.Contains(are, s) {
			t.Errorf("%s: %q stands in the docs, but does not exist", what, s)
		}
	}
	for _, s := range are {
		if !slices.Contains(told, s) {
			t.Errorf("%s: %q exists, but does not stand in the docs", what, s)
		}
	}
}
