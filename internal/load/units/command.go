package units

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// command is one command of a key such as ExecStart=.
type command struct {
	setting
	words    []string // as in an app: with placeholders, and literal text escaped
	mayFail  bool
	isRootly bool // it ignores User=
}

// commandsOf returns the commands of a key. A word that is only a semicolon separates two.
func (s *service) commandsOf(settings []setting, key string) (list []command, _ error) {
	for _, st := range settings {
		if st.section != "Service" || st.key != key {
			continue
		}
		for _, line := range splitCommands(st.value) {
			c, err := s.parseCommand(setting{st.section, key, line})
			if err != nil {
				return nil, fmt.Errorf("%s=: %w", key, err)
			}
			list = append(list, c)
		}
	}
	return list, nil
}

// splitCommands splits a value at each semicolon that stands alone, outside of quotes.
func splitCommands(value string) (lines []string) {
	var open byte
	begin, padded := 0, " "+value+" "
	for i := 1; i < len(padded)-1; i++ {
		switch c := padded[i]; {
		case c == '\\':
			i++
		case open == 0 && (c == '"' || c == '\''):
			open = c
		case c == open:
			open = 0
		case open == 0 && c == ';' && strings.TrimSpace(padded[i-1:i+2]) == ";":
			lines, begin = append(lines, strings.TrimSpace(padded[begin:i])), i+1
		}
	}
	return slices.DeleteFunc(append(lines, strings.TrimSpace(padded[begin:])), func(line string) bool { return line == "" })
}

func (s *service) parseCommand(st setting) (command, error) {
	words, err := splitWords(st.value, true)
	if err != nil || len(words) == 0 {
		return command{}, fmt.Errorf("%w; write the program and its arguments", cmp.Or(err, errors.New("the command is empty")))
	}
	program := strings.TrimLeft(words[0], "-@:+!|")
	prefixes := words[0][:len(words[0])-len(program)]
	c := command{setting: st, mayFail: strings.Contains(prefixes, "-"), isRootly: strings.ContainsAny(prefixes, "+!") && !strings.Contains(prefixes, "!!")}
	if strings.Contains(prefixes, "|") {
		return c, errors.New("the prefix | has no equivalent; run the command by /bin/sh -c")
	}
	if words[0] = program; strings.Contains(prefixes, "@") && len(words) > 1 {
		s.note(st, "the program gets its path as its name, and not the second word")
		words = slices.Delete(words, 1, 2)
	}

	for i, word := range words {
		if word == `\;` {
			word = ";"
		}
		if word, err = s.expand(word); err != nil {
			return c, err
		}
		expanded := []string{intent.Literal(word)}
		if i > 0 && !strings.Contains(prefixes, ":") {
			if expanded, err = s.expandVariables(word); err != nil {
				return c, err
			}
		}
		if c.words = append(c.words, expanded...); len(c.words) > intent.MaxArgv {
			return c, errTooLarge
		}
	}
	if err := s.hidePasswords(&c); err != nil {
		return c, err
	}
	s.dataPaths = append(s.dataPaths, c.words[1:]...)
	return c, nil
}

// expandVariables returns the words that an argument becomes. $NAME as a whole word is split, and ${NAME} is replaced anywhere.
func (s *service) expandVariables(word string) ([]string, error) {
	if name, whole := strings.CutPrefix(word, "$"); whole && !hasAnyPrefix(name, "{", "$") {
		value, err := s.valueOf(name)
		if err != nil {
			return nil, err
		}
		words, _ := splitWords(value, false) // like systemd, accept a quote that is not closed
		switch secret := s.secretOf[name]; {
		case secret != "" && slices.Equal(words, []string{s.env[name]}):
			return []string{intent.SecretValue(secret)}, nil
		case secret != "":
			return nil, fmt.Errorf("$%s has a password among other arguments; give it a variable of its own, or use --secrets", name)
		}
		for i := range words {
			words[i] = intent.Literal(words[i])
		}
		return words, nil
	}

	var out, literal strings.Builder
	for word != "" {
		name, rest, closed := strings.Cut(strings.TrimPrefix(word, "${"), "}")
		switch isVariable := closed && strings.HasPrefix(word, "${") && !strings.Contains(name, ":"); {
		case strings.HasPrefix(word, "$$"):
			literal.WriteByte('$')
			word = word[2:]
		case isVariable && s.secretOf[name] != "":
			out.WriteString(intent.Literal(literal.String()) + intent.SecretValue(s.secretOf[name]))
			literal.Reset()
			word = rest
		case isVariable:
			value, err := s.valueOf(name)
			if err != nil {
				return nil, err
			}
			literal.WriteString(value)
			word = rest
		default: // up to the next dollar sign
			n := 1 + strings.IndexByte(word[1:]+"$", '$')
			literal.WriteString(word[:n])
			word = word[n:]
		}
		if out.Len()+literal.Len() > intent.MaxSpec {
			return nil, errTooLarge
		}
	}
	return []string{out.String() + intent.Literal(literal.String())}, nil
}
