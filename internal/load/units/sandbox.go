package units

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
)

// formerKeys maps the old names of keys, which systemd still reads, to the present ones.
var formerKeys = map[string]string{
	"ReadWriteDirectories": "ReadWritePaths", "ReadOnlyDirectories": "ReadOnlyPaths", "InaccessibleDirectories": "InaccessiblePaths",
}

// otherProtections are the protections outside the block sandbox whose names do not show what they are.
var otherProtections = setOf(`SecureBits TemporaryFileSystem RootDirectory RootImage KeyringMode SocketBindAllow SocketBindDeny AppArmorProfile
	SELinuxContext SmackProcessLabel MountFlags NetworkNamespacePath IPCNamespacePath UserNamespacePath IPIngressFilterPath IPEgressFilterPath BPFProgram`)

// harmlessValues are the values that protect nothing, or nothing beyond systemd's default.
var harmlessValues = setOf(`ProtectProc=default ProcSubset=all DevicePolicy=auto SystemCallErrorNumber=kill KeyringMode=private KeyringMode=shared
	KeyringMode=inherit MountFlags=shared SecureBits=keep-caps`)

func sandboxKey(name string) (hardening.Key, bool) {
	if present, renamed := formerKeys[name]; renamed {
		name = present
	}
	return hardening.Lookup(name)
}

func isProtection(key string) bool {
	_, inBlock := sandboxKey(key)
	return inBlock || otherProtections[key] || key != "SystemCallLog" && hasAnyPrefix(key, "Protect", "Private", "Restrict", "SystemCall")
}

// convertSandbox fills in the block sandbox, and notes each protection that it cannot take. It needs the user and the volumes.
func (s *service) convertSandbox(settings []setting) {
	s.app.Sandbox = &intent.Sandbox{}
	for _, key := range hardening.Keys() { // an exception follows its rule
		s.convertProtection(key, s.linesOf(key))
	}
	for _, st := range settings {
		if _, inBlock := sandboxKey(st.key); st.section == "Service" && isProtection(st.key) && !inBlock && !protectsNothing(st) {
			s.noteLostProtection(st, "the block sandbox has no such key")
		}
	}

	block := s.app.Sandbox
	if isTrue(s.last("Service", "DynamicUser")) {
		block.ProtectSystem, block.PrivateTmp, block.RemoveIPC, block.NoNewPrivileges, block.RestrictSUIDSGID = "strict", true, true, true, true
		if block.ProtectHome == "" {
			block.ProtectHome = "read-only"
		}
	}
	if block.Equal(nil) {
		s.app.Sandbox = nil
		return
	}
	s.keepDirectoriesWritable(settings)
	s.noteCommandsOutsideSandbox(settings)
}

func protectsNothing(st setting) bool {
	return isFalse(st.value) && st.key != "LimitMEMLOCK" || harmlessValues[st.key+"="+st.value]
}

// linesOf returns the lines of a key that count.
func (s *service) linesOf(key hardening.Key) (lines []setting) {
	for _, st := range s.settings {
		if named, _ := sandboxKey(st.key); st.section != "Service" || named.Name != key.Name {
			continue
		}
		isSwitch := key.Kind == hardening.Namespaces && (isTrue(st.value) || isFalse(st.value))
		if st.value == "" || st.value == "~" || isSwitch || !key.IsList() && key.Kind != hardening.Namespaces {
			lines = nil
		}
		if st.value != "" && st.value != "~" && !protectsNothing(st) || st.value == "" && key.Kind == hardening.Capabilities {
			lines = append(lines, st)
		}
	}
	return lines
}

// convertProtection adds the lines of a key to the block. If one of them has no equivalent, it leaves out all, because the
// others could mean something else without it.
func (s *service) convertProtection(key hardening.Key, lines []setting) {
	var values []string
	var problem error
	for i := 0; i < len(lines) && problem == nil; i++ {
		var more []string
		more, problem = s.valuesOf(key, lines[i].value)
		values = append(values, more...)
	}

	if problem == nil && len(values) > 0 {
		if key.Kind == hardening.Namespaces && len(values) > 1 {
			values = []string{joinNamespaces(key.Allowed(values))}
		}
		next := s.app
		next.Sandbox = new(*s.app.Sandbox)
		for _, value := range values {
			hardening.Add(next.Sandbox, key, value)
		}
		if problem = next.Validate(); problem == nil {
			s.app = next
		}
	}

	for _, st := range lines {
		switch {
		case problem == nil:
		case key.Name == "TasksMax" && st.value == "infinity":
			s.note(st, "a copy has at most the host's DefaultTasksMax; raise that in /etc/systemd/system.conf if the program needs more")
		case key.Kind == hardening.NoResource: // the line grants an amount
			s.note(st, s.adviceFor(st))
		case slices.Contains([]string{"ReadWritePaths", "ExecPaths", "IPAddressAllow"}, key.Name): // exceptions
			s.note(st, "left out: "+firstProblem(problem))
		default:
			s.noteLostProtection(st, firstProblem(problem))
		}
	}
}

// valuesOf returns the values of the block for one line of a unit.
func (s *service) valuesOf(key hardening.Key, line string) (values []string, err error) {
	switch key.Kind {
	case hardening.Paths, hardening.Addresses, hardening.Architectures:
		if values, err = splitWords(line, false); err != nil {
			return nil, err
		}
	default:
		values = []string{strings.Replace(strings.Join(strings.Fields(line), " "), "~ ", "~", 1)}
	}

	for i, value := range values {
		if key.Kind == hardening.Paths || key.Kind == hardening.Devices {
			if value, err = s.expand(value); err != nil {
				return nil, err
			}
		}
		switch {
		case key.Kind == hardening.Paths:
			p := strings.TrimLeft(value, "-+") // "+" means below RootDirectory=
			value = strings.ReplaceAll(strings.TrimSuffix(value, p), "+", "") + path.Clean(p)
		case key.Kind == hardening.Capabilities && value == "":
			value = hardening.None
		case key.Kind != hardening.Count && isTrue(value), key.Name == "PrivateUsers" && value == "self":
			value = hardening.True
		}
		if err := key.Check(value); err != nil {
			return nil, err
		}
		values[i] = value
	}
	return values, nil
}

// joinNamespaces returns the value of restrict_namespaces that allows a set of namespaces.
func joinNamespaces(allowed uint64) string {
	var names []string
	for bit, name := range hardening.NamespaceNames {
		if allowed&(1<<bit) != 0 {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return hardening.True
	}
	return strings.Join(names, " ")
}

// keepDirectoriesWritable makes exceptions for the directories that systemd leaves writable for a unit, and that stay the host's.
func (s *service) keepDirectoriesWritable(settings []setting) {
	block := s.app.Sandbox
	if s.app.Run.User == "" || block.ProtectSystem == "" && len(block.ReadOnlyPaths) == 0 {
		return
	}
	key, _ := hardening.Lookup("ReadWritePaths")
	for _, st := range settings {
		kind, isDirectory := directoryKinds[st.key]
		if !isDirectory || st.section != "Service" || st.key == "StateDirectory" {
			continue
		}
		names, _ := splitWords(st.value, true) // convertDirectories has reported errors
		for _, name := range names {
			name, _ = s.expand(name)
			name, _, _ = strings.Cut(name, ":")
			value := "-" + path.Join(kind.parent, name)
			if value != "-/run/"+s.app.Run.RuntimeDir && key.Check(value) == nil && !slices.Contains(block.ReadWritePaths, value) {
				block.ReadWritePaths = append(block.ReadWritePaths, value)
			}
		}
	}
}

// noteCommandsOutsideSandbox notes the commands that systemd runs without the sandbox, and that the app runs in it.
func (s *service) noteCommandsOutsideSandbox(settings []setting) {
	for _, st := range settings {
		prefixes := strings.TrimSuffix(st.value, strings.TrimLeft(st.value, "-@:+!|"))
		isOutside := st.key == "PermissionsStartOnly" && isTrue(st.value) || strings.HasPrefix(st.key, "Exec") && !isProtection(st.key) && strings.Contains(prefixes, "+")
		if isOutside && s.isRoot() {
			s.note(st, "all commands of an app run in its sandbox; remove the keys of the block that this command cannot work with")
		}
	}
}

func (s *service) noteLostProtection(st setting, why string) {
	s.noteRisk(api.RiskLostProtection, st, "this protection is lost: "+why)
}
