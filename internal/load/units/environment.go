package units

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/passwords"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// localeFiles hold the variables that systemd gives all services. Without them it sets only LANG.
var localeFiles = []string{"/etc/default/locale", "/etc/locale.conf"}

// convertEnvironment fills in run.env and the secrets. As in systemd, the files win over Environment=.
func (s *service) convertEnvironment(settings []setting) error {
	s.env["LANG"] = "C.UTF-8"
	for _, name := range localeFiles {
		if text, err := s.machine.readFile(name); err == nil && s.app.Place.Host != "" {
			if err := s.setVariables(name, text); err != nil {
				return err
			}
		}
	}
	if file, err := s.expand(s.last("Service", "PIDFile")); err == nil && path.IsAbs(file) {
		s.env["PIDFILE"] = file
	}

	for _, key := range []string{"Environment", "EnvironmentFile", "UnsetEnvironment"} {
		for _, st := range settings {
			if st.section != "Service" || st.key != key {
				continue
			}
			if err := s.applyEnvironmentSetting(st); err != nil {
				return fmt.Errorf("%s=: %w", key, err)
			}
			if len(s.env) > intent.MaxEnv {
				return fmt.Errorf("it has more than %d variables", intent.MaxEnv)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(s.env)) {
		s.declareVariable(name, s.env[name])
	}
	return nil
}

func (s *service) applyEnvironmentSetting(st setting) error {
	if st.key == "EnvironmentFile" {
		return s.readEnvironmentFile(st)
	}
	words, err := splitWords(st.value, true)
	if err != nil {
		return err
	}

	for _, word := range words {
		if word, err = s.expand(word); err != nil {
			return err
		}
		switch name, value, assigns := strings.Cut(word, "="); {
		case st.key == "UnsetEnvironment" && (!assigns || s.env[name] == value):
			delete(s.env, name)
		case st.key == "UnsetEnvironment":
		case assigns && variableName().MatchString(name):
			s.env[name] = value
		default:
			s.noteUnit("Environment= has a word that is not NAME=VALUE, which systemd ignores too; quote a value with spaces")
		}
	}
	return nil
}

func (s *service) readEnvironmentFile(st setting) error {
	pattern, err := s.expand(st.value)
	if err != nil {
		return err
	}
	pattern, optional := strings.CutPrefix(pattern, "-")
	files := s.machine.glob(pattern)
	if len(files) == 0 {
		files = []string{pattern} // reading it shows why
	}

	for _, file := range files {
		text, err := s.machine.readFile(file)
		switch missing := errors.Is(err, fs.ErrNotExist); {
		case err == nil:
			if err := s.setVariables(file, text); err != nil {
				return err
			}
		case missing && optional && s.app.Place.Host == "":
			s.note(st, "this machine lacks the file; if the unit's host has it, convert there")
		case missing && optional:
		default:
			return fmt.Errorf("read %s: %w; convert on the unit's host, as root", quote(file), err)
		}
	}
	return nil
}

// setVariables sets the variables of an environment file.
func (s *service) setVariables(file string, text []byte) error {
	for _, v := range parseEnvFile(string(textfile.Decode(text))) {
		if !utf8.ValidString(v.name + v.value) {
			return fmt.Errorf("%s: the variable %s is not UTF-8; save the file as UTF-8", quote(file), quote(v.name))
		}
		s.env[v.name] = v.value
	}
	return nil
}

// declareVariable adds a variable to the app, or a secret if it looks like a password.
func (s *service) declareVariable(name, value string) {
	if strings.HasPrefix(name, "GANGLION_") || strings.HasPrefix(name, "PORT_") || name == "STATE_DIR" {
		s.noteUnit("the agent sets %s itself; pass the value under another name, or by /usr/bin/env in run.command", name)
		return
	}
	s.dataPaths = append(s.dataPaths, value)
	if s.showsSecrets || !passwords.InVariable(name, value) && !hasPassword(value) {
		put(&s.app.Run.Env, name, intent.Literal(value))
		return
	}

	secret := s.secretName(s, name, value)
	if _, used := s.app.Secrets[secret]; used { // another variable has the same name but for its case
		put(&s.app.Run.Env, name, intent.SecretValue(secret))
	} else {
		put(&s.app.Secrets, secret, intent.Secret{Env: name})
	}
	s.secretOf[name] = secret
}

// passwordOption matches the passwords in options that package passwords does not know.
var passwordOption = lazyregexp.New(`(?i)(\bpass(wd)?=|--pass(word|wd)? )[^\s-]`)

func hasPassword(text string) bool {
	return passwords.InText(text) || passwordOption().MatchString(text)
}

// runTimeVariables are those whose value systemd knows only at the start.
var runTimeVariables = setOf("CREDENTIALS_DIRECTORY INVOCATION_ID MAINPID NOTIFY_SOCKET LISTEN_FDS LISTEN_PID WATCHDOG_USEC SHELL")

// valueOf returns the value that a variable has in a command line. It fails for a variable that systemd would set, if that
// value is unknown: an empty text could turn an argument into another path.
func (s *service) valueOf(name string) (string, error) {
	if value, ok := s.env[name]; ok {
		return value, nil
	}

	value, isSet := "", true
	switch name {
	case "USER", "LOGNAME":
		value = s.app.Run.User
	case "HOME":
		value = s.homeDir()
	case "PATH":
		value = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	case "RUNTIME_DIRECTORY":
		if s.app.Run.RuntimeDir != "" {
			value = "/run/" + s.app.Run.RuntimeDir
		}
	default:
		isSet = runTimeVariables[name]
	}
	if isSet && value == "" {
		return "", fmt.Errorf("the value of $%s is not known here; write it into the unit, or let /bin/sh -c expand $$%[1]s", name)
	}
	return value, nil
}

func put[V any](m *map[string]V, key string, value V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = value
}
